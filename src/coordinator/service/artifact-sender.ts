/**
 * Streams circuit artifacts to workers with backpressure. A worker can resume a download from any byte offset.
 *
 * A worker may download the files of built-in circuits, of circuits for which it holds a lease, and of the versions that
 * it is asked to preload. That is checked only when a download starts. For a file in S3, the worker receives a presigned
 * URL instead of the content. The worker verifies each file's digest. Concurrent downloads are limited in total, per
 * identity and per owner.
 */
import { constants, type ServerHttp2Stream } from 'node:http2';
import type { ServerWritableStream } from '@grpc/grpc-js';
import { FairCache, type Grant, SharedResource, toHex, withRoomForBuffers, ZkraftError } from '../../common/index.ts';
import { type FetchArtifactRequest, FetchArtifactResponse } from '../../common/rpc/index.ts';
import { type ArtifactStore, parseManifest, provingFiles } from '../../prover/internal.ts';
import type { ScheduledVersion } from '../../store/index.ts';
import { type CoordinatorState, identityOf, isLive, tasksOf } from '../state/index.ts';
import { checkCount, checkDigest } from './requests.ts';

export type ArtifactCall = ServerWritableStream<FetchArtifactRequest, FetchArtifactResponse>;

type Preloaded = Pick<ScheduledVersion, 'digest' | 'owner'>;

const MANIFESTS_MAX = 1_024;
const DOWNLOADS_MAX = 64;
/** The part of `DOWNLOADS_MAX` that preloads can take. They do not count against the downloads for their owner's tasks. */
const PRELOADS_MAX = 16;
const DOWNLOADS_PER_WORKER_MAX = 8;
/** Limit for all workers that share a certificate. */
const DOWNLOADS_PER_IDENTITY_MAX = 32;
/** Time without progress after which a download is cancelled. */
const STALLED_MS = 30_000;
/**
 * Minimum download rate. A download may take `STALLED_MS` plus the transfer time at this rate. After that time the
 * coordinator cancels the call, and the worker can resume the download.
 */
const BYTES_PER_MS_MIN = 256;

export class ArtifactSender {
  readonly #artifacts: ArtifactStore;
  /** Digests of the files that are needed for proving, by manifest digest. */
  readonly #files = new FairCache<readonly string[]>({ max: MANIFESTS_MAX });
  readonly #perIdentity = new Map<string, number>();
  readonly #perOwner = {
    tasks: new SharedResource({ total: DOWNLOADS_MAX, unit: 'downloads' }),
    preloads: new SharedResource({ total: PRELOADS_MAX, unit: 'downloads' }),
  };
  #running = 0;

  constructor(artifacts: ArtifactStore) {
    this.#artifacts = artifacts;
  }

  async send(call: ArtifactCall, state: CoordinatorState, preloads: readonly Preloaded[] = []): Promise<void> {
    const { workerId } = call.request;
    const digest = toHex(checkDigest(call.request.digest, 'digest'));
    const offset = checkCount(call.request.offset, 'offset');
    const identity = identityOf(state, workerId);
    const active = this.#perIdentity.get(identity) ?? 0;
    const max = Math.min(
      DOWNLOADS_PER_IDENTITY_MAX,
      DOWNLOADS_PER_WORKER_MAX * (state.identities.get(identity)?.size ?? 1),
    );
    if (this.#running >= DOWNLOADS_MAX || active >= max) {
      throw new ZkraftError(
        'overloaded',
        `too many concurrent downloads (limit ${max} for this worker, ${DOWNLOADS_MAX} in total)`,
        { remedy: 'retry later' },
      );
    }
    this.#running += 1;
    this.#perIdentity.set(identity, active + 1);
    let grant: Grant | undefined;
    try {
      const use = await this.#authorize(state, workerId, digest, preloads);
      if (use && !this.#perOwner[use.purpose].hasRoom(use.owner))
        throw new ZkraftError('overloaded', `too many concurrent downloads for one owner's ${use.purpose}`, {
          remedy: 'retry later',
        });
      grant = use && this.#perOwner[use.purpose].acquire(use.owner);
      await this.#send(call, digest, offset, use?.owner);
    } finally {
      grant?.release();
      this.#running -= 1;
      const left = (this.#perIdentity.get(identity) ?? 1) - 1;
      if (left === 0) this.#perIdentity.delete(identity);
      else this.#perIdentity.set(identity, left);
    }
  }

  /** Returns for whom and what the worker needs the file, or undefined for a built-in circuit that no task needs yet. */
  async #authorize(
    state: CoordinatorState,
    workerId: string,
    digest: string,
    preloads: readonly Preloaded[],
  ): Promise<{ readonly owner: string; readonly purpose: 'tasks' | 'preloads' } | undefined> {
    const tasks = tasksOf(state, workerId);
    for (const [version, owner] of new Map(tasks.filter(isLive).map(({ spec }) => [spec.circuitDigest, spec.owner]))) {
      if (await this.#belongsTo(version, digest)) return { owner, purpose: 'tasks' };
    }
    for (const builtIn of await this.#artifacts.circuits.list()) {
      if (await this.#belongsTo(builtIn.digest, digest)) return undefined;
    }
    for (const { digest: version, owner = '' } of preloads) {
      if (await this.#belongsTo(version, digest)) return { owner, purpose: 'preloads' };
    }
    throw new ZkraftError('forbidden', `worker ${workerId} holds no lease for a circuit that needs file ${digest}`, {
      field: 'digest',
    });
  }

  async #belongsTo(version: string, digest: string): Promise<boolean> {
    if (digest === version) return true;
    let files = this.#files.get(version);
    if (files === undefined) {
      const manifest = parseManifest(await this.#artifacts.blobs.get(version));
      files = provingFiles(manifest).map((file) => file.digest);
      this.#files.set(version, files, manifest.owner);
    }
    return files.includes(digest);
  }

  async #send(call: ArtifactCall, digest: string, offset: number, owner: string | undefined): Promise<void> {
    const { blobs } = this.#artifacts;
    const total = await blobs.size(digest);
    if (offset > total) {
      throw new ZkraftError(
        'invalid_request',
        `the download offset is ${offset}, but must not exceed the artifact's size of ${total} bytes`,
        {
          field: 'offset',
        },
      );
    }
    const totalBytes = BigInt(total);
    const endMs = performance.now() + STALLED_MS + (total - offset) / BYTES_PER_MS_MIN;
    const url = (offset < total && (await blobs.downloadUrl?.(digest))) || '';
    if (call.cancelled) return;
    if (offset === total || url !== '') await writeChunk(call, { totalBytes, chunk: new Uint8Array(0), url }, endMs);
    else {
      for await (const chunk of withRoomForBuffers(blobs.read(digest, offset, owner))) {
        if (call.cancelled) return;
        await writeChunk(call, { totalBytes, chunk, url }, endMs);
      }
    }
    call.end();
  }
}

/** The tag of the field `chunk`: number 2, of wire type LEN. */
const CHUNK_TAG = (2 << 3) | 2;

/**
 * Encodes a response with one copy of its chunk. The generated encoder makes three, in buffers of four times its size.
 */
export function encodeChunk({ totalBytes, url, chunk }: FetchArtifactResponse): Buffer {
  const fields = FetchArtifactResponse.encode({ totalBytes, url, chunk: chunk.subarray(0, 0) });
  return Buffer.concat([fields.uint32(CHUNK_TAG).uint32(chunk.length).finish(), chunk]);
}

/**
 * Writes one chunk and waits until it is flushed or the call is cancelled. Relying on the stream's own backpressure
 * would instead buffer 16 chunks for every client that stops reading. Rejects with `request_timeout` if the chunk is
 * not flushed within `STALLED_MS`, or by the deadline `endMs` if that is earlier.
 */
function writeChunk(call: ArtifactCall, message: FetchArtifactResponse, endMs: number): Promise<void> {
  return new Promise((resolve, reject) => {
    const cleanUp = (): void => {
      clearTimeout(timer);
      call.off('cancelled', onCancelled);
    };
    const onCancelled = (): void => {
      cleanUp();
      resolve();
    };
    const onTimeout = (): void => {
      cleanUp();
      resetStream(call);
      reject(
        new ZkraftError('request_timeout', 'the download stalled or was too slow', {
          remedy: 'resume it after the last byte received',
        }),
      );
    };
    const timer = setTimeout(onTimeout, Math.max(0, Math.min(STALLED_MS, endMs - performance.now())));
    call.once('cancelled', onCancelled);
    call.write(message, () => {
      cleanUp();
      resolve();
    });
  });
}

/**
 * Aborts a download by resetting its HTTP/2 stream. A gRPC error status would instead queue behind the data that the
 * worker has not read. This function uses a private field, because grpc-js has no public API for a reset.
 */
function resetStream(call: ArtifactCall): void {
  const { stream } = (call as unknown as { call?: { stream?: ServerHttp2Stream } }).call ?? {};
  stream?.close(constants.NGHTTP2_CANCEL);
}
