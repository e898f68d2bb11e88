/** `zkraft/prover/browser`: a Groth16 prover for web pages. Importing it starts nothing. See README.md. */
import { ZkraftError } from '../../common/core/index.ts';
import { directoryUrl } from '../verifier/kernel-files.ts';
import { PageProver } from './prover.ts';
import { startWorkers } from './start.ts';
import type { BrowserProver, BrowserProverOptions } from './types.ts';

export type { Groth16Proof, VerificationKey } from '../../common/core/index.ts';
export { type ErrorCode, type ErrorDetails, ZkraftError } from '../../common/core/index.ts';
export type {
  CircuitInput,
  IntegerLike,
  KeyPolicy,
  ProofClaim,
  ProofLike,
  SignalValue,
  VerificationKeyLike,
} from '../claims.ts';
export type * from './types.ts';

const THREADS_MAX = 32;

/**
 * Starts a prover, and tests its kernel. This needs no isolation headers, and no request unless the content security
 * policy forbids workers from `blob:` URLs. Rejects with `config_invalid` for an invalid option, and with
 * `backend_unavailable` if the prover cannot start here, or has not started after 20 s.
 *
 * @experimental
 * @example
 * const prover = await createProver();
 * const circuit = { zkey: 'circuit.zkey', wasm: 'circuit.wasm' };
 * const { proof, publicSignals } = await prover.prove(circuit, { a: 3, b: 11 });
 */
export async function createProver({ threads, assetsUrl }: BrowserProverOptions = {}): Promise<BrowserProver> {
  if (threads !== undefined && !(Number.isInteger(threads) && threads >= 1 && threads <= THREADS_MAX)) {
    const message = `threads is ${threads}; it must be an integer from 1 to ${THREADS_MAX}`;
    throw new ZkraftError('config_invalid', message, { field: 'threads' });
  }
  const directory = assetsUrl === undefined ? undefined : directoryUrl(assetsUrl, 'assetsUrl');
  const { navigator } = globalThis as { navigator?: { hardwareConcurrency?: number } };
  const cores = navigator?.hardwareConcurrency || 2;
  // The slowest shard decides, and a phone has only a few fast cores.
  const shards = { small: threads ?? Math.min(4, cores), large: threads ?? Math.min(8, cores) };
  return new PageProver(await startWorkers(directory, shards), shards);
}
