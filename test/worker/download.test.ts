/** Blob downloads over streams that fail, stall or deliver corrupt data. */
import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import { describe, it } from 'node:test';
import { inspect } from 'node:util';
import { type ErrorCode, sha256Hex, ZkraftError } from '../../src/common/index.ts';
import {
  type FetchArtifactResponse,
  fromServiceError,
  RemoteError,
  toServiceError,
} from '../../src/common/rpc/index.ts';
import { collectChunks } from '../../src/prover/internal.ts';
import { type DownloadOptions, download } from '../../src/worker/circuits/download.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { useEgressProxy } from '../support/egress-proxy.ts';
import { FakeClock } from '../support/fake-clock.ts';
import { listen } from '../support/listen.ts';

const blob = Uint8Array.from({ length: 10_000 }, (_, i) => (i * 7 + (i >> 8)) & 0xff);
const digest = sha256Hex(blob);
const CHUNK = 1_000;

/** Serves `bytes`. Stream number `i` fails after `breakAfter[i]` chunks, and `alter` can modify each chunk. */
function server(
  bytes: Uint8Array,
  breakAfter: readonly number[],
  alter?: (chunk: Uint8Array, at: number) => Uint8Array,
) {
  const offsets: number[] = [];
  const open = async function* (offset: number): AsyncGenerator<FetchArtifactResponse> {
    const chunksMax = breakAfter[offsets.length] ?? Number.POSITIVE_INFINITY;
    offsets.push(offset);
    for (let at = offset, sent = 0; at < bytes.length; at += CHUNK, sent += 1) {
      if (sent === chunksMax) throw new RemoteError('coordinator_unavailable', 'cut');
      const chunk = bytes.slice(at, at + CHUNK);
      yield { totalBytes: BigInt(bytes.length), chunk: alter?.(chunk, at) ?? chunk, url: '' };
    }
  };
  return { open, offsets };
}

/** Runs a download, advancing the fake clock until the download succeeds or fails. */
async function run(
  open: DownloadOptions['open'],
  overrides: Partial<DownloadOptions> = {},
  expected = blob,
): Promise<Uint8Array> {
  const clock = new FakeClock();
  let settled = false;
  const result = download(
    {
      digest,
      bytesMax: 1_000_000,
      open,
      signal: new AbortController().signal,
      backoff: { initialMs: 10, capMs: 100 },
      clock,
      random: () => 1,
      ...overrides,
    },
    (from) => collectChunks({ digest: sha256Hex(expected), bytes: expected.length }, from(0)),
  ).finally(() => {
    settled = true;
  });
  result.catch(() => undefined);
  while (!settled) {
    await clock.advance(1_000);
    await new Promise((resolve) => setImmediate(resolve));
  }
  return result;
}

const rejectsWith = (promise: Promise<unknown>, code: ErrorCode): Promise<void> =>
  assert.rejects(promise, isCodedError(code));

describe('download', () => {
  it('a download returns the complete blob', async () => {
    assert.deepEqual(await run(server(blob, []).open), blob);
  });

  it('an interrupted download resumes after the last byte received', async () => {
    const { open, offsets } = server(blob, [3, 0, 5]);
    assert.deepEqual(await run(open), blob);
    assert.deepEqual(offsets, [0, 3_000, 3_000, 8_000]);
  });

  it('a download resumes if the stream ends early without an error', async () => {
    const { open, offsets } = server(blob, []);
    const short = async function* (offset: number): AsyncGenerator<FetchArtifactResponse> {
      for await (const message of open(offset)) {
        yield message;
        if (offsets.length === 1) return;
      }
    };
    assert.deepEqual(await run(short), blob);
    assert.deepEqual(offsets, [0, 1_000]);
  });

  it('a download restarts from the beginning after a digest mismatch', async () => {
    let altered = 0;
    const { open, offsets } = server(blob, [], (chunk, at) => {
      if (at === 4_000 && altered++ === 0) return chunk.map((byte) => byte ^ 1);
      return chunk;
    });
    assert.deepEqual(await run(open), blob);
    assert.deepEqual(offsets, [0, 0]);
  });

  it('a download fails with artifact_corrupt after three digest mismatches', async () => {
    const { open, offsets } = server(blob, [], (chunk) => chunk.map((byte) => byte ^ 1));
    // A task keeps only the code and the message.
    await assert.rejects(run(open), { code: 'artifact_corrupt', message: /zkraft circuits add/ });
    assert.equal(offsets.length, 3);
  });

  it('a download above the size limit fails with artifact_corrupt', async () => {
    await rejectsWith(run(server(blob, []).open, { bytesMax: 9_999 }), 'artifact_corrupt');
  });

  it('an interrupted download keeps its progress while the worker has no lease, but does not wait forever', async () => {
    const withoutLease = (rejections: number) => {
      const { open, offsets } = server(blob, [3]);
      let calls = 0;
      return run((offset) => {
        if (offset > 0 && calls++ < rejections)
          throw fromServiceError(toServiceError(new ZkraftError('forbidden', 'no lease')));
        return open(offset);
      }).then(() => offsets);
    };
    assert.deepEqual(await withoutLease(50), [0, 3_000]);
    await rejectsWith(withoutLease(Infinity), 'download_failed');
  });

  it('a download waits for a busy leader without limit, and then survives a change of leader', async () => {
    const { open, offsets } = server(blob, [0]);
    let refusals = 0;
    const busy = (offset: number) => {
      if (refusals++ < 200) throw fromServiceError(toServiceError(new ZkraftError('overloaded', 'busy')));
      return open(offset);
    };
    assert.deepEqual(await run(busy), blob);
    assert.deepEqual(offsets, [0, 0]);
  });

  it('a download from S3 uses the proxy, and its error names the proxy', async (t) => {
    const proxy = await useEgressProxy(t, 'HTTP_PROXY');
    const s3 = createServer((_request, response) => response.setHeader('connection', 'close').end(blob));
    const { port } = await listen(s3);
    t.after(() => s3.close());
    const url = `http://s3.invalid:${port}/key`;
    const open = async function* () {
      yield { totalBytes: 10_000n, chunk: new Uint8Array(), url };
    };
    assert.deepEqual(await run(open), blob);
    process.env.HTTP_PROXY = `user:wrong@${proxy.address}`;
    await assert.rejects(run(open), /S3 failed: the proxy [\d.:]+ \(HTTP_PROXY\) requires valid credentials/);
  });

  it('the error for an unusable URL does not contain the URL', async () => {
    const open = async function* () {
      yield { totalBytes: 10_000n, chunk: new Uint8Array(), url: 'http://[?X-Amz-Signature=secret' };
    };
    await assert.rejects(run(open), (error) => {
      assert.match(inspect(error), /connection to S3 failed/);
      assert.doesNotMatch(inspect(error), /secret/);
      return true;
    });
  });

  it('a download fails if the stream exceeds its declared size', async () => {
    const { open } = server(blob, [], (chunk) => new Uint8Array([...chunk, 0]));
    await rejectsWith(run(open), 'artifact_corrupt');
  });

  it('a download fails after ten retries without progress', async () => {
    const { open, offsets } = server(blob, Array(100).fill(0));
    await rejectsWith(run(open), 'download_failed');
    assert.equal(offsets.length, 11);
  });

  it('a download keeps retrying as long as it makes progress', async () => {
    const big = new Uint8Array(40_000).map((_, i) => i & 0xff);
    const { open, offsets } = server(big, Array(100).fill(1));
    assert.deepEqual(await run(open, {}, big), big);
    assert.equal(offsets.length, 40);
  });

  it('a download is not retried if the coordinator responds with artifact_not_found', async () => {
    let opened = 0;
    const source = server(blob, []);
    const open = async function* (offset: number): AsyncGenerator<FetchArtifactResponse> {
      opened += 1;
      if (opened === 2) yield* source.open(offset);
      throw fromServiceError(toServiceError(new ZkraftError('artifact_not_found', 'no')));
    };
    await rejectsWith(run(open), 'download_failed');
    assert.equal(opened, 1);
  });

  it("an aborted download rejects with the signal's reason", async () => {
    const abort = new AbortController();
    const { open } = server(blob, [], (chunk, at) => {
      if (at === 2_000) abort.abort(new ZkraftError('shutting_down', 'stop'));
      return chunk;
    });
    await rejectsWith(run(open, { signal: abort.signal }), 'shutting_down');
  });
});
