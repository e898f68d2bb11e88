/** The original snarkjs in a browser. A bundler gives it a chunk of its own, which only a forwarded call downloads. */
import { messageOf, ZkraftError } from '../../common/core/index.ts';
import { curveGlobals, type Forwarded } from './forwarding.ts';
import { importOriginal } from './import-original.ts';

declare const Worker: new (url: string) => { terminate(): void };

/** A worker that has not answered after this time counts as blocked. */
const WORKER_WAIT_MS = 5_000;

/** Returns whether a worker can start from a `blob:` URL, as those of the original do. */
function canStartBlobWorker(): Promise<boolean> {
  const url = URL.createObjectURL(new Blob(['postMessage(0)'], { type: 'text/javascript' }));
  let worker: InstanceType<typeof Worker> | undefined;
  return new Promise<boolean>((resolve) => {
    worker = Object.assign(new Worker(url), { onmessage: () => resolve(true), onerror: () => resolve(false) });
    setTimeout(resolve, WORKER_WAIT_MS, false);
  })
    .catch(() => false)
    .finally(() => {
      worker?.terminate();
      URL.revokeObjectURL(url);
    });
}

async function importAnywhere(): Promise<unknown> {
  // ffjavascript calls this function as it loads. A service worker lacks it, but starts no worker from the result.
  const isMissing = URL.createObjectURL === undefined;
  if (isMissing) URL.createObjectURL = () => '';
  try {
    return await importOriginal();
  } catch (cause) {
    const remedy = isMissing
      ? 'bundle the service worker as a single file, because it cannot import a chunk'
      : "check the connection, that the bundler's chunks are deployed, and that the content security policy allows them";
    throw new ZkraftError('backend_unavailable', `the original snarkjs did not load: ${messageOf(cause)}`, {
      remedy,
      cause,
    });
  } finally {
    if (isMissing) Reflect.deleteProperty(URL, 'createObjectURL');
  }
}

/** Loads the original. Rejects with `backend_unavailable`. */
export async function loadOriginal(): Promise<Record<string, Record<string, Forwarded>>> {
  const curve = curveGlobals.curve_bn128;
  const snarkjs = (await importAnywhere()) as Record<string, Record<string, Forwarded>>;
  // Loading ffjavascript resets the global, which the program may still need in order to call `terminate`.
  if (curve) curveGlobals.curve_bn128 = curve;
  // The original waits forever for a worker that a content security policy blocks, so give it curves without workers.
  if (typeof Worker === 'function' && !(await canStartBlobWorker())) {
    for (const name of ['bn128', 'bls12381'] as const) {
      curveGlobals[`curve_${name}`] = await snarkjs.curves?.getCurveFromName?.(name, { singleThread: true });
    }
  }
  return snarkjs;
}
