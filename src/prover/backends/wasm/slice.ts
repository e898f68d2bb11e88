/**
 * Proves one slice (a short run of batch items) inside a thread. Each proof reuses the witness and MSM results of the
 * previous proof (see incremental-prover.ts). All proofs of the slice are blinded and verified together.
 *
 * An invalid witness fails only its own item. A proof that fails verification may indicate corrupt saved state, which
 * would affect all later proofs. The state is therefore reset, and the proofs that failed verification are retried once.
 */

import { ZkraftError } from '../../../common/core/index.ts';
import { threadCpuMs } from '../../../common/node/index.ts';
import type { Groth16Proof, Witness } from '../../formats/index.ts';
import { wipeBytes } from '../../kernels/memory-regions.ts';
import { type PackedError, packError } from '../../threads/stacks.ts';
import type { Sharing } from '../../types.ts';
import type { WitnessProvider } from '../../witness/provider.ts';
import { type ProofInput, selfCheckError, type TimedProof, witnessesOf } from '../proof-steps.ts';
import { publicSignalsOf, type WitnessMsms } from './groth16/index.ts';
import type { LoadedCircuit, WasmThread } from './thread.ts';

export interface SliceItem {
  /** Position in the batch, which the item's outcome repeats. */
  readonly position: number;
  readonly input: ProofInput;
}

export interface SliceRequest {
  readonly circuit: LoadedCircuit;
  /** Address of the state that each proof saves for the next one. */
  readonly stateAt: number;
  /** True if that state is uninitialized or unreliable and must be reset. */
  readonly isNew: boolean;
  readonly items: readonly SliceItem[];
}

interface ProvedItem extends TimedProof {
  readonly sharing: Sharing;
}

interface UnblindedItem extends Omit<ProvedItem, 'proof' | 'verifyMs'> {
  readonly msms: WitnessMsms;
}

export type SliceOutcome = Pick<SliceItem, 'position'> & (ProvedItem | { readonly error: PackedError });

/** Returns a proof or an error for each item, in order. A `witness_timeout` can end the list early. */
export async function proveSlice(
  thread: Pick<WasmThread, 'incremental' | 'blindAll' | 'verifyBatch'>,
  witnesses: Pick<WitnessProvider, 'createEach' | 'wipe'>,
  { circuit, stateAt, isNew, items }: SliceRequest,
): Promise<SliceOutcome[]> {
  const { prepared, verificationKey, circuitId } = circuit;
  const prover = thread.incremental(prepared, stateAt);
  if (isNew) prover.reset();
  const creators = witnessesOf(
    witnesses,
    circuit,
    items.map(({ input }) => input),
  );

  const compute = async (i: number): Promise<UnblindedItem> => {
    const startedAtMs = performance.now();
    const cpuBeforeMs = threadCpuMs();
    const witness = await (creators[i] as () => Promise<Witness>)();
    try {
      const witnessDoneAtMs = performance.now();
      const publicSignals = publicSignalsOf(prepared, witness);
      const { msms, sharing } = prover.computeMsms(witness);
      return {
        msms,
        publicSignals,
        witnessMs: witnessDoneAtMs - startedAtMs,
        proveMs: performance.now() - witnessDoneAtMs,
        sharing: { ...sharing, cpuMs: threadCpuMs() - cpuBeforeMs },
      };
    } finally {
      wipeBytes(witness.values);
    }
  };

  const results = new Map<number, ProvedItem | ZkraftError>();
  /** Blinds and verifies the items, records their proofs, and returns the indices of the invalid ones. */
  const finish = async (unblinded: readonly (readonly [number, UnblindedItem])[]): Promise<number[]> => {
    const startedAtMs = performance.now();
    const cpuBeforeMs = threadCpuMs();
    const proofs = thread.blindAll(
      prepared,
      unblinded.map(([, { msms }]) => msms),
    );
    const claims = unblinded.map(([, { publicSignals }], n) => ({ proof: proofs[n] as Groth16Proof, publicSignals }));
    const blindedAtMs = performance.now();
    const bad = await thread.verifyBatch(verificationKey, claims);
    const blindMs = (blindedAtMs - startedAtMs) / claims.length;
    const verifyMs = (performance.now() - blindedAtMs) / claims.length;
    const finishCpuMs = (threadCpuMs() - cpuBeforeMs) / claims.length;
    unblinded.forEach(([i, { publicSignals, witnessMs, proveMs, sharing }], n) => {
      results.set(i, {
        proof: proofs[n] as Groth16Proof,
        publicSignals,
        witnessMs,
        proveMs: proveMs + blindMs,
        verifyMs,
        sharing: { ...sharing, cpuMs: sharing.cpuMs + finishCpuMs },
      });
    });
    return bad.flatMap(({ index }) => unblinded[index]?.[0] ?? []);
  };

  const proveAll = async (indices: readonly number[]): Promise<number[]> => {
    const isFirstPass = results.size === 0;
    const unblinded: [number, UnblindedItem][] = [];
    for (const i of indices) {
      try {
        unblinded.push([i, await compute(i)]);
      } catch (error) {
        results.set(i, ZkraftError.from(error));
        // Stop the first pass here, so that reporting this timeout is not delayed by later items that also time out.
        if (ZkraftError.from(error).code === 'witness_timeout' && isFirstPass) break;
      }
    }
    witnesses.wipe();
    return unblinded.length === 0 ? [] : await finish(unblinded);
  };

  const invalid = await proveAll([...items.keys()]);
  if (invalid.length > 0) {
    prover.reset();
    for (const i of await proveAll(invalid)) {
      results.set(i, selfCheckError(circuitId));
      prover.reset();
    }
  }
  return items.slice(0, results.size).map(({ position }, i) => {
    const result = results.get(i) as ProvedItem | ZkraftError;
    return result instanceof ZkraftError ? { position, error: packError(result) } : { position, ...result };
  });
}
