/** Resumable downloads of circuit files, from the leader or from a presigned S3 URL that the leader supplies. */
import type { IncomingMessage } from 'node:http';
import { type BackoffOptions, backoffMs, systemCodeOf, ZkraftError } from '../../common/index.ts';
import { type HttpProxy, ProxyError, proxiedRequest, proxyForUrl } from '../../common/proxy.ts';
import type { FetchArtifactResponse } from '../../common/rpc/index.ts';
import { type Clock, sleep } from '../clock.ts';
import { isPermanentRejection } from '../link/connection.ts';

const CORRUPT_MAX = 3;
/** Maximum consecutive retries that receive no data. */
const IDLE_RETRIES_MAX = 10;
/**
 * Maximum consecutive retries while the worker has no lease for the circuit. Together they last several minutes, so that
 * a download can continue under a later lease.
 */
const LEASE_RETRIES_MAX = 150;
/** Time without data after which a request to S3 is abandoned. */
const STALLED_MS = 30_000;

export interface DownloadOptions {
  readonly digest: string;
  /** Size limit. A larger file is treated as corrupt. */
  readonly bytesMax: number;
  /** Calls `FetchArtifact`. Every retry makes a new call, so an expired presigned URL is never reused. */
  readonly open: (offset: number) => AsyncIterable<FetchArtifactResponse>;
  readonly signal: AbortSignal;
  readonly backoff: BackoffOptions;
  readonly clock: Clock;
  readonly random: () => number;
  readonly onResume?: (offset: number, error: ZkraftError) => void;
}

/**
 * Gives `consume` a function that streams a file from a byte offset. `consume` must verify the digest and reject with `artifact_corrupt` on a mismatch. A corrupt
 * file is downloaded again, up to a total of `CORRUPT_MAX` downloads. Rejects with `download_failed`, the error from
 * `consume`, or `signal.reason`.
 */
export async function download<T>(
  options: DownloadOptions,
  consume: (from: (offset: number) => AsyncIterable<Uint8Array>) => Promise<T>,
): Promise<T> {
  for (let copies = 1; ; copies++) {
    try {
      return await consume((offset) => resumingChunks(options, offset));
    } catch (error) {
      if (systemCodeOf(error) !== 'artifact_corrupt') throw error;
      const corrupt = ZkraftError.from(error);
      // A task keeps only the message of its error, so the message must include the remedy.
      if (copies === CORRUPT_MAX) throw new ZkraftError(corrupt.code, corrupt.problem, { remedy: corrupt.remedy });
      options.onResume?.(0, corrupt);
    }
  }
}

/** Yields the bytes of the file, and resumes at the current offset after an interruption. */
async function* resumingChunks(options: DownloadOptions, offset: number): AsyncGenerator<Uint8Array> {
  const { digest, bytesMax, signal } = options;
  let received = offset;
  let failures = 0;
  let denials = 0;
  for (let retries = 0; ; retries++) {
    try {
      let total: number | undefined;
      for await (const message of options.open(received)) {
        total = Number(message.totalBytes);
        for await (const chunk of message.url ? readUrl(message.url, received, signal) : [message.chunk]) {
          signal.throwIfAborted();
          received += chunk.length;
          if (total > bytesMax || received > total) {
            throw new ZkraftError('artifact_corrupt', `circuit file ${digest} is larger than expected`);
          }
          if (chunk.length > 0) {
            retries = 0;
            failures = 0;
            denials = 0;
          }
          yield chunk;
        }
      }
      if (received === total) return;
      throw new ZkraftError('download_failed', 'the stream ended before all bytes were received');
    } catch (thrown) {
      signal.throwIfAborted();
      const error = ZkraftError.from(thrown);
      if (error.code === 'artifact_corrupt') throw error;
      if (error.code === 'forbidden') denials += 1;
      // A busy leader is waited for as long as other workers' downloads take. The task's deadline still applies.
      else if (error.code !== 'overloaded') failures += 1;
      if (isPermanentRejection(thrown) || failures > IDLE_RETRIES_MAX || denials > LEASE_RETRIES_MAX) {
        throw new ZkraftError('download_failed', `circuit file ${digest} could not be downloaded: ${error.message}`);
      }
      options.onResume?.(received, error);
    }
    await sleep(options.clock, backoffMs(retries, options.backoff, options.random()), signal);
    signal.throwIfAborted();
  }
}

/** Reads an S3 object from `offset`. The URL is a credential, so errors never include the URL. */
async function* readUrl(url: string, offset: number, signal: AbortSignal): AsyncGenerator<Uint8Array> {
  let reason: string;
  let proxy: HttpProxy | undefined;
  try {
    const target = new URL(url);
    proxy = proxyForUrl(target);
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      const headers = offset > 0 ? { range: `bytes=${offset}-` } : {};
      const request = proxiedRequest(target, { headers, signal, timeout: STALLED_MS }).on('response', resolve).end();
      request.on('error', reject).on('timeout', () => request.destroy());
    });
    if (response.statusCode === (offset > 0 ? 206 : 200)) return yield* response;
    response.destroy();
    reason = `S3 responded with HTTP ${response.statusCode}; check that the object exists, and check the s3 settings of the coordinators`;
  } catch (thrown) {
    const isExplained = thrown instanceof ProxyError || thrown instanceof ZkraftError;
    const detail = isExplained
      ? `: ${thrown.message}`
      : ` (${systemCodeOf(thrown)})${proxy ? ` through ${proxy.label}` : ''}`;
    reason = `the connection to S3 failed${detail}; check that workers can reach s3.endpoint`;
  }
  throw new ZkraftError('storage_unavailable', reason);
}
