/**
 * Proves one slice (a short run of batch items) inside a thread. Each proof reuses the witness and MSM results of the
 * previous proof. This saved state is called the chain. All proofs of the slice are verified together.
 *
 * An invalid witness fails only its own item. A proof that fails verification may indicate a corrupt chain, which would
 * affect all later proofs. The chain is therefore reset, and the proofs that failed verification are retried once.
 */

import { readFileSync } from 'node:fs';
import { ZkraftError } from '../../../common/index.ts';
import { publicSignalsOf, type WasmThread } from './index.ts';
import { statementInput } from '../../circuits/merkle/statements.ts';
import type { Witness } from '../../formats/index.ts';
import { type ProvedItem, type ProvingTask, type SliceResult, selfCheckError } from '../../threads/tasks.ts';
import type { WitnessProvider } from '../../witness/provider.ts';

type SliceTask = Extract<ProvingTask, { readonly kind: 'prove-slice' }>;
type SliceThread = Pick<WasmThread, 'chain' | 'verifyBatch'>;

export async function proveSlice(
  thread: SliceThread,
  witnesses: Pick<WitnessProvider, 'createEach' | 'wipe'>,
  { circuit, chainAt, isNew, items }: SliceTask,
): Promise<SliceResult> {
  const { prepared, verificationKey, circuitId } = circuit;
  if (prepared === undefined) throw new ZkraftError('internal', 'the circuit must be prepared before proving');
  const chain = thread.chain(prepared, chainAt);
  if (isNew) chain.reset();

  const prove = async (request: WitnessRequest): Promise<ProvedItem> => {
    const [startedAtMs, cpuBeforeMs] = [performance.now(), threadCpuMs()];
    const witness: Witness = await request.create();
    try {
      const witnessDoneAtMs = performance.now();
      const publicSignals = publicSignalsOf(prepared, witness);
      const { proof, sharing } = chain.prove(witness);
      return {
        proof,
        publicSignals,
        ...(request.leafIndex === undefined ? {} : { leafIndex: request.leafIndex }),
        witnessMs: witnessDoneAtMs - startedAtMs,
        proveMs: performance.now() - witnessDoneAtMs,
        verifyMs: 0,
        sharing: { ...sharing, cpuMs: threadCpuMs() - cpuBeforeMs },
      };
    } finally {
      witness.values.fill(0);
    }
  };

  const requests = witnessRequests(witnesses, circuit, items);
  const results = new Map<number, ProvedItem | ZkraftError>();
  const proveAll = async (indices: readonly number[]): Promise<number[]> => {
    const proved: number[] = [];
    for (const i of indices) {
      try {
        results.set(i, await prove(requests[i] as WitnessRequest));
        proved.push(i);
      } catch (error) {
        results.set(i, ZkraftError.from(error));
        // Stop the first pass here, so that reporting this timeout is not delayed by later items that also time out.
        if (ZkraftError.from(error).code === 'witness_timeout' && results.size === i + 1) break;
      }
    }
    witnesses.wipe();
    const [startedAtMs, cpuBeforeMs] = [performance.now(), threadCpuMs()];
    const claims = proved.map((i) => results.get(i) as ProvedItem);
    const bad = claims.length === 0 ? [] : await thread.verifyBatch(verificationKey, claims);
    const perItemMs = (performance.now() - startedAtMs) / claims.length;
    const perItemCpuMs = (threadCpuMs() - cpuBeforeMs) / claims.length;
    claims.forEach((claim, i) => {
      const sharing = { ...claim.sharing, cpuMs: claim.sharing.cpuMs + perItemCpuMs };
      results.set(proved[i] as number, { ...claim, verifyMs: perItemMs, sharing });
    });
    return bad.map(({ index }) => proved[index] as number);
  };

  const invalid = await proveAll(requests.map((_, i) => i));
  if (invalid.length > 0) {
    chain.reset();
    for (const i of await proveAll(invalid)) {
      results.set(i, selfCheckError(circuitId));
      chain.reset();
    }
  }
  return requests.slice(0, results.size).map((_, i) => {
    const result = results.get(i) as ProvedItem | ZkraftError;
    return result instanceof ZkraftError ? { error: result.toJSON() } : result;
  });
}

interface WitnessRequest {
  readonly create: () => Promise<Witness>;
  readonly leafIndex: number | undefined;
}

export function witnessRequests(
  witnesses: Pick<WitnessProvider, 'createEach'>,
  circuit: SliceTask['circuit'],
  items: SliceTask['items'],
): WitnessRequest[] {
  const statements = items.kind === 'merkle' ? items.statements : [];
  return witnesses
    .createEach(circuit, items.kind === 'inputs' ? items.inputs : statements.map(statementInput))
    .map((create, i) => ({ create, leafIndex: statements[i]?.path.leafIndex }));
}

type ThreadUsage = () => { readonly user: number; readonly system: number };

const SCHEDULER_FILE = '/proc/thread-self/schedstat';

function fromScheduler(): number | undefined {
  try {
    const ns = Number(readFileSync(SCHEDULER_FILE, 'latin1').split(' ')[0]);
    return Number.isFinite(ns) ? ns / 1e6 : undefined;
  } catch {
    return undefined;
  }
}

/** Returns this thread's CPU time in milliseconds, from Node or from Linux's /proc. Falls back to wall-clock time. */
function threadCpuMs(): number {
  const { threadCpuUsage } = process as { threadCpuUsage?: ThreadUsage };
  if (threadCpuUsage !== undefined) {
    const { user, system } = threadCpuUsage.call(process);
    return (user + system) / 1_000;
  }
  return fromScheduler() ?? performance.now();
}
