/**
 * The table of proving backends. To add a backend, write a `BackendModule` and list it here.
 *
 * The modules load on first use, so that the settings table and the command line can import the names cheaply.
 */
import { type ErrorCode, messageOf, ZkraftError } from '../../common/core/index.ts';
import type { Backend, BackendModule, ProverSettings } from './backend.ts';
import type { ThreadCalls } from './thread-calls.ts';

/** The name of a backend. `webgpu` is experimental. */
export type BackendName = 'wasm' | 'webgpu' | 'snarkjs' | 'command';

// The explicit type keeps the backends' declarations, which need the types of WebGPU, out of those of the package.
const BACKENDS: Record<BackendName, () => Promise<BackendModule<ThreadCalls>>> = {
  wasm: () => import('./wasm/backend.ts'),
  webgpu: () => import('./webgpu/backend.ts'),
  snarkjs: () => import('./snarkjs/backend.ts'),
  command: () => import('./command/backend.ts'),
};

/** The name of a backend, or `auto`, which means `wasm`. */
export type BackendChoice = 'auto' | BackendName;

const BACKEND_NAMES = Object.keys(BACKENDS) as readonly BackendName[];
export const BACKEND_CHOICES: readonly BackendChoice[] = ['auto', ...BACKEND_NAMES];

export const isBackendName = (name: string): name is BackendName => Object.hasOwn(BACKENDS, name);

/** Loads the module of a backend. Rejects with `backend_unavailable` if there is no such backend. */
export async function loadBackend(
  choice: BackendChoice,
): Promise<{ name: BackendName; module: BackendModule<ThreadCalls> }> {
  const name = choice === 'auto' ? 'wasm' : choice;
  if (isBackendName(name)) return { name, module: await BACKENDS[name]() };
  const text = `backend is "${choice}"; it must be one of ${BACKEND_CHOICES.join(', ')}`;
  throw new ZkraftError('backend_unavailable', text, { field: 'backend' });
}

export interface BackendDescription extends Pick<Backend, 'device' | 'isSoftware'> {
  readonly name: BackendName;
  readonly available: boolean;
  /** Human-readable description of the backend, or the reason why it is unavailable. */
  readonly detail: string;
  /** The error code of the reason why the backend is unavailable. */
  readonly code?: ErrorCode;
}

/** Reports which backends can run on this machine. Probing for a GPU takes about one second. */
export function describeBackends(settings: ProverSettings = {}): Promise<readonly BackendDescription[]> {
  return Promise.all(
    BACKEND_NAMES.map(async (name) => {
      const { module } = await loadBackend(name);
      try {
        return { name, available: true, ...(await module.describe(settings)) };
      } catch (error) {
        return { name, available: false, detail: messageOf(error), code: ZkraftError.from(error).code };
      }
    }),
  );
}
