/** The provers that a page can time. Each loads its library only when it starts, because a first proof includes that. */
import { ZkraftError } from '../../../src/common/core/index.ts';
import type { BrowserProver } from '../../../src/prover/browser/types.ts';
import type { TimedProof, TimingRequest, Timings } from '../timings.ts';
import type { GpuCall, GpuProgress, GpuReply, GpuResults } from './gpu-worker.ts';

type Claim = Omit<TimedProof, 'wallMs'>;

export interface StartedProver extends Pick<Timings, 'threads' | 'tier'> {
  /** Does all the work that the library allows before the input is known. */
  warm(): Promise<unknown>;
  /** Computes the witness and the proof. */
  prove(): Promise<Claim>;
}

/** Called when the adapter is open, and before and after each compilation. `shader` is the one that it is compiling. */
export type OnAdapter = (name: string, shader?: string) => void;

export interface PageProver {
  readonly title: string;
  /** Whether the prover needs WebGPU. It then runs only if the visitor selects it, and names its adapter. */
  readonly usesGpu?: boolean;
  /** A prover is never closed. It ends with its page or frame. */
  start(request: TimingRequest, onAdapter?: OnAdapter): Promise<StartedProver>;
}

/** The part of snarkjs that the pages use. */
interface Snarkjs {
  readonly curves: { getCurveFromName(name: 'bn128', options?: { singleThread: boolean }): Promise<unknown> };
  readonly zKey: { exportVerificationKey(zkey: Uint8Array): Promise<unknown> };
  readonly groth16: {
    fullProve(input: unknown, wasm: Uint8Array, zkey: Uint8Array): Promise<Claim>;
    verify(verificationKey: unknown, publicSignals: unknown, proof: unknown): Promise<boolean>;
  };
}

const urlOf = (path: string): string => new URL(path, import.meta.url).href;

export const notLoaded = (path: string): ZkraftError =>
  new ZkraftError('backend_unavailable', `cannot load ${path}`, {
    remedy: 'serve all the files that zkraft bench page --out DIR writes',
  });

export async function bytesOf(file: string | Blob): Promise<Uint8Array> {
  return new Uint8Array(await (typeof file === 'string' ? await fetch(file) : file).arrayBuffer());
}

const blobOf = async (file: string | Blob): Promise<Blob> =>
  typeof file === 'string' ? (await fetch(file)).blob() : file;

/** Loads snarkjs's own build, which is under the GPL and therefore never part of these bundles. */
export async function loadSnarkjs(): Promise<Snarkjs> {
  const scope = globalThis as { snarkjs?: Snarkjs };
  if (scope.snarkjs === undefined) {
    await new Promise((onload) => {
      const properties = { src: urlOf('snarkjs.min.js'), onload, onerror: onload };
      document.head.append(Object.assign(document.createElement('script'), properties));
    });
  }
  if (scope.snarkjs === undefined) throw notLoaded('snarkjs.min.js');
  return scope.snarkjs;
}

/** In the order of the timing page's first round. */
export const PROVERS: Readonly<Record<string, PageProver>> = {
  zkraft: {
    title: 'zkraft',
    async start({ zkey, wasm, input, threads }) {
      const { createProver } = await import(urlOf('zkraft/prover.js')).catch(() => {
        throw notLoaded('zkraft/prover.js');
      });
      const prover: BrowserProver = await createProver({ threads });
      // The proofs are discarded, so a development key is harmless.
      const circuit = { zkey, wasm, allowInsecureKey: true };
      return {
        threads: prover.threads,
        tier: prover.tier,
        warm: () => prover.warm(circuit),
        prove: () => prover.prove(circuit, input as Parameters<BrowserProver['prove']>[1]),
      };
    },
  },
  snarkjs: {
    title: 'snarkjs',
    async start({ input, threads = navigator.hardwareConcurrency, ...files }) {
      // snarkjs has no option for the number of its workers.
      Object.defineProperty(navigator, 'hardwareConcurrency', { value: threads });
      // Given URLs, snarkjs would fetch the files again for every proof.
      const [snarkjs, zkey, wasm] = await Promise.all([loadSnarkjs(), bytesOf(files.zkey), bytesOf(files.wasm)]);
      return {
        threads,
        warm: () => snarkjs.curves.getCurveFromName('bn128'),
        prove: () =>
          snarkjs.groth16.fullProve(input, wasm, zkey).catch((error) => {
            const problem = `the proof failed (${error?.name}), and snarkjs's message is hidden because it can quote the input`;
            const remedy = 'check that the files belong together, and that the device has enough memory';
            throw new ZkraftError('bench_failed', problem, { remedy });
          }),
      };
    },
  },
  // Last, because a fault of the driver can affect the whole browser.
  webgpu: {
    title: 'zkraft on WebGPU',
    usesGpu: true,
    async start({ input, ...files }, onAdapter) {
      const worker = new Worker(urlOf('gpu-worker.js'), { type: 'module' });
      const call = <Call extends GpuCall>(message: Call) =>
        new Promise<GpuResults[Call['kind']]>((resolve, reject) => {
          worker.onmessage = ({ data }: MessageEvent<GpuReply | GpuProgress>) => {
            if ('shader' in data) onAdapter?.(adapter, data.shader);
            else if ('ok' in data) resolve(data.ok as never);
            else reject(ZkraftError.fromJSON(data.error));
          };
          worker.onerror = () => reject(notLoaded('gpu-worker.js'));
          worker.postMessage(message);
        });
      const adapter = await call({ kind: 'open' });
      onAdapter?.(adapter);
      const [zkey, wasm] = await Promise.all([blobOf(files.zkey), blobOf(files.wasm)]);
      await call({ kind: 'load', zkey, wasm });
      return { threads: 1, warm: async () => {}, prove: () => call({ kind: 'prove', input }) };
    },
  },
};
