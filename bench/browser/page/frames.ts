/**
 * Times a prover in a new frame. The prover then finds nothing that an earlier run has loaded, and removing the frame
 * stops its workers, even if its library cannot cancel a proof.
 */
import { type ErrorJson, ZkraftError } from '../../../src/common/core/index.ts';
import { COMPILE_MS_MAX, compileTimeoutError } from '../../../src/prover/backends/webgpu/device/compile-deadline.ts';
import { duration } from '../../harness/report.ts';
import { type TimingRequest, type Timings, timeLimitMs } from '../timings.ts';

export type FrameProgress =
  | { readonly proofs: number }
  | { readonly proofs: 0; readonly adapter: string; readonly shader: string | undefined }
  | { readonly isVerifying: true };
export type FrameMessage = FrameProgress | { readonly timings: Timings } | { readonly error: ErrorJson };

const START_MS_MAX = 30_000;
/** Added to the time limit once an adapter is open. A slow adapter can take minutes to build a key's tables. */
const TABLES_MS_MAX = 600_000;

/** Returns the time within which the next message must follow `progress`, and the error if it does not. */
function limitAfter(progress: FrameProgress, zkeyBytes: number): { limitMs: number; error: ZkraftError } {
  if ('adapter' in progress && progress.shader !== undefined) {
    const remedy = 'keep this tab visible, update the browser and the graphics driver, or run without WebGPU';
    return { limitMs: COMPILE_MS_MAX, error: compileTimeoutError(progress.shader, progress.adapter, remedy) };
  }
  const limitMs = timeLimitMs(zkeyBytes) + ('adapter' in progress ? TABLES_MS_MAX : 0);
  const error = new ZkraftError('prover_timeout', `the prover made no progress for ${duration(limitMs)}`, {
    remedy: 'keep this tab visible, or try a smaller circuit',
  });
  return { limitMs, error };
}

/** Rejects with the prover's error, with that of `limitAfter` if it hangs, and with the reason of an aborted signal. */
export function timeInFrame(
  request: TimingRequest & { readonly zkey: Blob },
  signal: AbortSignal,
  onProgress: (progress: FrameProgress) => void,
): Promise<Timings> {
  const frame = Object.assign(document.createElement('iframe'), { src: 'frame.html', hidden: true });
  let port: MessagePort | undefined;
  const finished = new AbortController();
  let timer: ReturnType<typeof setTimeout>;
  return new Promise<Timings>((resolve, reject) => {
    signal.throwIfAborted();
    signal.addEventListener('abort', () => reject(signal.reason), { signal: finished.signal });
    const remedy = 'serve frame.html and frame.js beside the page, and allow frames from the same origin';
    const notStarted = new ZkraftError('backend_unavailable', "the prover's frame did not start", { remedy });
    timer = setTimeout(reject, START_MS_MAX, notStarted);
    const onMessage = ({ data }: MessageEvent<FrameMessage>) => {
      if ('timings' in data) return resolve(data.timings);
      if ('error' in data) return reject(ZkraftError.fromJSON(data.error));
      const { limitMs, error } = limitAfter(data, request.zkey.size);
      clearTimeout(timer);
      timer = setTimeout(reject, limitMs, error);
      onProgress(data);
    };
    const onReady = ({ source, ports }: MessageEvent) => {
      if (source !== frame.contentWindow || ports[0] === undefined) return;
      port = Object.assign(ports[0], { onmessage: onMessage });
      port.postMessage(request);
    };
    addEventListener('message', onReady, { signal: finished.signal });
    document.body.append(frame);
  }).finally(() => {
    clearTimeout(timer);
    finished.abort();
    port?.close();
    frame.remove();
  });
}
