/** Times one prover in a page that has run no other. Both `zkraft bench circuits` and the timing page use it. */
import type { TimedProof, TimingRequest, Timings } from '../timings.ts';
import { type OnAdapter, type PageProver, PROVERS } from './provers.ts';

/** No further proof starts once the later proofs have taken this long. */
const LATER_MS_MAX = 20_000;
const TICK_MS = 10;

/** Starts to watch the main thread. The returned function ends the watch. */
function watchMainThread(): () => Promise<Pick<Timings, 'stallMs' | 'longTasks'>> {
  let [stallMs, tickedMs, longTasks] = [0, performance.now(), 0];
  const timer = setInterval(() => {
    stallMs = Math.max(stallMs, performance.now() - tickedMs - TICK_MS);
    tickedMs = performance.now();
  }, TICK_MS);
  const isReported = PerformanceObserver.supportedEntryTypes.includes('longtask');
  const observer = new PerformanceObserver((list) => {
    longTasks += list.getEntries().length;
  });
  if (isReported) observer.observe({ type: 'longtask' });
  return async () => {
    // The task that delivered the last proof is counted only after it has ended.
    await new Promise((resolve) => setTimeout(resolve, 2 * TICK_MS));
    clearInterval(timer);
    longTasks += observer.takeRecords().length;
    observer.disconnect();
    return { stallMs, longTasks: isReported ? longTasks : undefined };
  };
}

/** Makes and times the proofs. `onProof` receives the number of proofs so far. Passes on the prover's errors. */
export default async function measure(
  request: TimingRequest,
  onProof?: (count: number) => void,
  onAdapter?: OnAdapter,
): Promise<Timings> {
  const stopWatching = watchMainThread();
  let startedMs = performance.now();
  const prover = await (PROVERS[request.prover] as PageProver).start(request, onAdapter);
  if (request.warms) {
    await prover.warm();
    startedMs = performance.now();
  }
  const proofs: TimedProof[] = [];
  for (let laterMs = 0; proofs.length <= request.laterProofs && laterMs < LATER_MS_MAX; ) {
    const { proof, publicSignals } = await prover.prove();
    const wallMs = performance.now() - startedMs;
    if (proofs.push({ wallMs, proof, publicSignals }) > 1) laterMs += wallMs;
    onProof?.(proofs.length);
    // Otherwise the end of one proof and the start of the next would form one task.
    await new Promise((resolve) => setTimeout(resolve));
    startedMs = performance.now();
  }
  return { threads: prover.threads, tier: prover.tier, proofs, ...(await stopWatching()) };
}
