/**
 * A worker that proves with the shaders of the `webgpu` backend. Only the timing page loads it. The checks of the key, the
 * witness, the blinding and the verification run on this thread, with the code of the browser prover.
 */
import { sha256 } from '@noble/hashes/sha2';
import { bytesToHex } from '@noble/hashes/utils';
import { type ErrorJson, messageOf, ZkraftError } from '../../../src/common/core/index.ts';
import { MSM_NAMES, publicSignalsOf } from '../../../src/prover/backends/wasm/groth16/core.ts';
import { type AdapterReport, Gpu } from '../../../src/prover/backends/webgpu/device/index.ts';
import { readMsmResults } from '../../../src/prover/backends/webgpu/groth16/msm-result.ts';
import { ResidentKeys } from '../../../src/prover/backends/webgpu/groth16/resident-keys.ts';
import { tune } from '../../../src/prover/backends/webgpu/groth16/tuning.ts';
import { FORMS } from '../../../src/prover/backends/webgpu/wgsl/index.ts';
import { blobFile, readBlob, readBlobsAsFiles } from '../../../src/prover/browser/blob-files.ts';
import { leadCalls } from '../../../src/prover/browser/lead.ts';
import { instantiate, shardCalls, workerKernels } from '../../../src/prover/browser/shard.ts';
import type { CircuitInput, ProofClaim } from '../../../src/prover/claims.ts';
import { requireKnownAnswers } from '../../../src/prover/kernels/core.ts';
import { fetchKernel } from '../../../src/prover/verifier/kernel-files.ts';
import { selectKernel } from '../../../src/prover/verifier/select-kernel.ts';
import { PortableCalculator, requireSameCircuit } from '../../../src/prover/witness/calculator.ts';

/** The calls, in their order. `prove` can be repeated. */
export type GpuCall =
  | { readonly kind: 'open' }
  | { readonly kind: 'load'; readonly zkey: Blob; readonly wasm: Blob }
  | { readonly kind: 'prove'; readonly input: unknown };
export interface GpuResults {
  /** The name of the adapter. */
  readonly open: string;
  readonly load: undefined;
  readonly prove: ProofClaim;
}
export type GpuReply = { readonly ok: GpuResults[keyof GpuResults] } | { readonly error: ErrorJson };
/** Sent during a call, with the argument of `Gpu.onCompiling`. */
export type GpuProgress = { readonly shader: string | undefined };

const DRIVER_REMEDY = 'update the browser and the graphics driver, or attach the report to an issue';
/** A call can fail shortly before the device reports that it is lost. */
const LOSS_DELAY_MS = 200;

let gpu: Gpu;
let prove: (input: CircuitInput) => Promise<ProofClaim>;

function nameOf({ vendor, architecture, device, description, software }: AdapterReport): string {
  const name = [vendor, architecture, device, description].filter(Boolean).join(' ') || 'unnamed';
  return `${name}, ${software ? 'a software adapter' : 'a hardware adapter'}`;
}

/** Waits for work on the GPU. Rejects with `prover_crashed` if it fails or the device is lost. */
async function onGpu<T>(work: Promise<T>): Promise<T> {
  const crashed = (problem: string) => new ZkraftError('prover_crashed', problem, { remedy: DRIVER_REMEDY });
  const lost = gpu.lost.then((reason) => Promise.reject(crashed(`the GPU was lost (${reason})`)));
  return await Promise.race([work, lost]).catch(async (error) => {
    await Promise.race([lost, new Promise((resolve) => setTimeout(resolve, LOSS_DELAY_MS))]);
    if (!(error instanceof ZkraftError)) throw crashed(`the GPU failed (${messageOf(error)})`);
    // The backend's own remedies are for a server.
    if (error.code !== 'backend_unavailable') throw error;
    throw new ZkraftError(error.code, error.problem, { remedy: 'try a smaller circuit, or another driver or device' });
  });
}

async function load(zkey: Blob, wasm: Blob): Promise<typeof prove> {
  const advice = { field: 'page', remedy: 'serve all the files of the page' };
  const { module } = await selectKernel(
    'auto',
    (tier) => fetchKernel(new URL(`${tier}.wasm`, import.meta.url), advice),
    async (candidate) => requireKnownAnswers(instantiate(candidate)),
  );
  const [lead, id] = [leadCalls(workerKernels(module)), 'key'];
  const key = lead['read-header']({ zkey });
  lead.open({ id, key, shards: 1 });
  // The proofs are discarded, so a development key is harmless.
  lead.check({ id, allowInsecureKey: true });
  // Each section is only validated here, in a memory that is then dropped.
  for (const name of MSM_NAMES)
    shardCalls(workerKernels(module))['load-section']({ id, key, name, shard: 0, shards: 1 });
  const calculator = new PortableCalculator(readBlob(blobFile(wasm, 'wasm')), {
    sha256Hex: (bytes) => bytesToHex(sha256(bytes)),
  });
  requireSameCircuit(calculator, key.header);
  const resident = new ResidentKeys(gpu, FORMS[(await onGpu(tune(gpu))).form]);
  const computeMsms = async (witness: Uint8Array): Promise<Uint8Array> => {
    const buffer = gpu.buffer(witness);
    try {
      for (;;) {
        const read = await resident.submit(id, { buffer, chains: [1] });
        if (read) return await read();
        await resident.load(id, key);
      }
    } finally {
      gpu.wipe([buffer]);
      buffer.destroy();
    }
  };
  await onGpu(resident.load(id, key));

  return async (input) => {
    const witness = calculator.run(input);
    const publicSignals = publicSignalsOf(key.header, witness);
    const [msms] = readMsmResults(await onGpu(computeMsms(witness.values)).finally(() => witness.values.fill(0)));
    const wrong = new ZkraftError('self_check_failed', 'the proof from the GPU is invalid', {
      remedy: `if the other provers succeed, the GPU computed a wrong result: ${DRIVER_REMEDY}`,
    });
    if (msms === undefined) throw wrong;
    const parts = (['a', 'b2', 'c'] as const).map((name) => ({ name, point: msms[name] }));
    return await lead.finish({ id, parts, publicSignals }).catch((cause) => {
      if (ZkraftError.from(cause).code !== 'self_check_failed') throw cause;
      // An invalid key is not the fault of the GPU.
      shardCalls(workerKernels(module))['check-key']({ key, shard: 0, shards: 1 });
      throw wrong;
    });
  };
}

async function answer(call: GpuCall): Promise<GpuResults[keyof GpuResults]> {
  if (call.kind === 'prove') return await prove(call.input as CircuitInput);
  if (call.kind === 'load') {
    prove = await load(call.zkey, call.wasm);
    return undefined;
  }
  const advice = "use a current browser, and enable the browser's hardware acceleration";
  if (!navigator.gpu) throw new ZkraftError('backend_unavailable', 'a worker has no WebGPU here', { remedy: advice });
  gpu = await Gpu.open(navigator.gpu, { advice }).catch((error) => {
    if (error instanceof ZkraftError) throw error;
    throw new ZkraftError('backend_unavailable', `the GPU cannot be opened (${messageOf(error)})`, {
      remedy: DRIVER_REMEDY,
    });
  });
  gpu.onCompiling = (shader) => postMessage({ shader } satisfies GpuProgress);
  return nameOf(gpu.report);
}

readBlobsAsFiles();
self.onmessage = ({ data }: MessageEvent<GpuCall>) =>
  answer(data)
    .then(
      (ok): GpuReply => ({ ok }),
      (thrown): GpuReply => ({ error: ZkraftError.from(thrown).toJSON() }),
    )
    .then((reply) => postMessage(reply));
