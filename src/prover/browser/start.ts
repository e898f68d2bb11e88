/** Starts the first set of workers, with the fastest kernel. The page's own script contains all that this needs. */
import { messageOf, withTimeout, ZkraftError } from '../../common/core/index.ts';
import { selectKernel } from '../verifier/select-kernel.ts';
import type { VerifierTier } from '../verifier/types.ts';
import { unpackKernel } from './packed-kernel.ts';
import { type Blocked, cannotStart, embeddedScript, scriptFile, watchPolicy } from './worker-scripts.ts';
import { LEAD, lateStart, START_TIMEOUT_MS, Workers } from './workers.ts';

/** The build replaces these names with the kernel modules: packed, deflated and in base64. */
declare const ZKRAFT_FMA2: string;
declare const ZKRAFT_INT2: string;
declare const Worker: unknown;

/** The number of shards for a small and for a large key. */
export interface ShardCounts {
  readonly small: number;
  readonly large: number;
}

/** Rejects with `backend_unavailable`. */
export async function startWorkers(directory: URL | undefined, shards: ShardCounts): Promise<Workers> {
  if (typeof Worker === 'undefined' || typeof WebAssembly === 'undefined') {
    const remedy = 'create the prover in a page or a dedicated worker, or import zkraft/prover in Node';
    throw cannotStart('this context has no Web Workers or no WebAssembly', { field: 'Worker', remedy });
  }
  const loading = loadWorkers(directory, shards);
  const selecting = selectKernel('auto', kernelBytes, async (module) =>
    (await loading).call(LEAD, { kind: 'test', module }),
  );
  try {
    const [workers, { module }] = await withTimeout(Promise.all([loading, selecting]), START_TIMEOUT_MS, lateStart);
    workers.use(module);
    return workers;
  } catch (thrown) {
    const remedy = "use a current browser, and allow 'wasm-unsafe-eval' in the content security policy's script-src";
    const error =
      thrown instanceof ZkraftError ? thrown : cannotStart(messageOf(thrown), { field: 'WebAssembly', remedy });
    loading.then(
      (workers) => workers.stop(error),
      () => {},
    );
    throw error;
  }
}

async function loadWorkers(directory: URL | undefined, shards: ShardCounts): Promise<Workers> {
  const blocked: Blocked = {};
  const stopWatching = watchPolicy((violation) => Object.assign(blocked, violation));
  try {
    return await new Workers(embeddedScript()).load(shards.small);
  } catch {
    // Each worker requests the file. All of them start now, because the page may be offline when it loads a large key.
    return await new Workers(scriptFile(directory, blocked)).load(shards.large);
  } finally {
    stopWatching();
  }
}

async function kernelBytes(tier: VerifierTier): Promise<Uint8Array> {
  const text = atob(tier === 'fma2' ? ZKRAFT_FMA2 : ZKRAFT_INT2);
  const deflated = new Uint8Array(text.length).map((_, at) => text.charCodeAt(at));
  const stream = new Response(deflated).body?.pipeThrough(new DecompressionStream('deflate'));
  return unpackKernel(new Uint8Array(await new Response(stream).arrayBuffer()));
}
