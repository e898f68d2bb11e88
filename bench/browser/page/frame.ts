/** The script of a frame that times one prover and checks its proofs. See frames.ts. */
import { ZkraftError } from '../../../src/common/core/index.ts';
import type { TimingRequest, Timings } from '../timings.ts';
import type { FrameMessage } from './frames.ts';
import measure from './measure.ts';
import { bytesOf, loadSnarkjs } from './provers.ts';

async function verify({ zkey }: TimingRequest, { proofs }: Timings): Promise<void> {
  const snarkjs = await loadSnarkjs();
  // snarkjs uses the curve in this variable. With one thread, it starts no workers, which a policy could block.
  Object.assign(globalThis, { curve_bn128: await snarkjs.curves.getCurveFromName('bn128', { singleThread: true }) });
  const key = await snarkjs.zKey.exportVerificationKey(await bytesOf(zkey));
  for (const { proof, publicSignals } of proofs) {
    if (await snarkjs.groth16.verify(key, publicSignals, proof)) continue;
    const remedy = 'check that the key and the witness calculator are from the same circuit';
    throw new ZkraftError('proof_invalid', 'a proof is invalid', { remedy });
  }
}

const { port1: port, port2 } = new MessageChannel();
const send = (message: FrameMessage) => port.postMessage(message);

port.onmessage = async ({ data: request }: MessageEvent<TimingRequest>) => {
  // snarkjs would wait forever for a worker that was blocked. zkraft starts its workers from a file instead.
  addEventListener('securitypolicyviolation', ({ effectiveDirective, disposition }) => {
    if (request.prover !== 'snarkjs' || disposition !== 'enforce' || effectiveDirective !== 'worker-src') return;
    const problem = "the host's content security policy blocks this prover's workers";
    const remedy = "add worker-src 'self' blob: to the policy";
    send({ error: new ZkraftError('backend_unavailable', problem, { remedy }).toJSON() });
  });
  try {
    send({ proofs: 0 });
    const timings = await measure(
      request,
      (proofs) => send({ proofs }),
      (adapter, shader) => send({ proofs: 0, adapter, shader }),
    );
    send({ isVerifying: true });
    await verify(request, timings);
    send({ timings });
  } catch (thrown) {
    send({ error: ZkraftError.from(thrown).toJSON() });
  }
};

// The frame speaks first, because its `load` event does not prove that this module has run.
parent.postMessage('ready', location.origin, [port2]);
