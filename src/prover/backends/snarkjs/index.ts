/**
 * The thread's side of the `snarkjs` backend: Groth16 from snarkjs, which is GPL-3.0 and loaded on first use.
 *
 * By default, snarkjs starts one thread per core and never stops those threads, which prevents the process from
 * exiting. To avoid this, the backend stores a single-threaded curve in `globalThis.curve_bn128`, which snarkjs then
 * uses. Reusing the curve also saves 100 ms per proof. Loading any copy of ffjavascript (snarkjs's arithmetic library)
 * resets that variable, so the backend sets the variable again before every call to snarkjs.
 */

import { createRequire } from 'node:module';
import { pathToFileURL } from 'node:url';
import { LRUCache } from 'lru-cache';
import { allocationError, messageOf, ZkraftError } from '../../../common/core/index.ts';
import {
  encodeWtns,
  isMalformedClaim,
  parseProof,
  parsePublicSignals,
  parseVerificationKey,
  readRange,
  type Witness,
} from '../../formats/index.ts';
import { checkProvingKey } from '../../formats/proving-key.ts';
import type { BadProof, ProofClaim, UncheckedClaim } from '../../types.ts';
import type { WitnessProvider } from '../../witness/provider.ts';
import { type OnStage, type ProofRequest, type ThreadVerifier, withWitness } from '../proof-steps.ts';
import type { SharedCircuit } from '../shared-circuits.ts';
import { findSnarkjs } from './locate.ts';

type Snarkjs = typeof import('snarkjs');

let loading: Promise<{ snarkjs: Snarkjs; curve: object }> | undefined;

async function load(): Promise<{ snarkjs: Snarkjs; curve: object }> {
  const { file, isOverridden } = findSnarkjs();
  // File tracers find only the literal specifier.
  const snarkjs = await loadInThread<Snarkjs>(() =>
    isOverridden ? import(pathToFileURL(file).href) : import('snarkjs'),
  );
  return { snarkjs, curve: await snarkjs.curves.getCurveFromName('bn128', { singleThread: true }) };
}

async function readySnarkjs(): Promise<Snarkjs> {
  loading ??= load();
  const { snarkjs, curve } = await loading;
  Object.assign(globalThis, { curve_bn128: curve });
  return snarkjs;
}

/** Digests of the circuits whose proving keys this thread has validated. snarkjs itself does not check the points. */
const checkedKeys = new LRUCache<string, true>({ max: 64 });

export const snarkjsCalls = (witnesses: WitnessProvider) => ({
  /** Returns an unverified proof. */
  'snarkjs-prove': (call: ProofRequest, onStage: OnStage) =>
    withWitness(witnesses, call, onStage, async (witness) => {
      const startedAtMs = performance.now();
      onStage('prove');
      return { ...(await prove(call.circuit, witness)), proveMs: performance.now() - startedAtMs };
    }),
});

async function prove({ digest, key }: SharedCircuit, witness: Witness): Promise<ProofClaim> {
  const snarkjs = await readySnarkjs();
  const zkey = readRange(key.file);
  // Skip the check for a missing phase 2 contribution. That check ran when the circuit was loaded, unless the caller
  // disabled the check with `allowInsecureKey`.
  if (!checkedKeys.get(digest)) checkProvingKey(zkey, { allowInsecureKey: true });
  checkedKeys.set(digest, true);
  let result: { proof: unknown; publicSignals: unknown };
  const wtns = encodeWtns(witness);
  try {
    result = await snarkjs.groth16.prove(zkey, wtns);
  } catch (cause) {
    // The key has passed its checks, so it is not known to be the cause.
    throw allocationError(cause) ?? new ZkraftError('prover_crashed', `snarkjs failed: ${messageOf(cause)}`, { cause });
  } finally {
    wtns.fill(0);
  }
  const publicSignals = parsePublicSignals(result.publicSignals);
  return { proof: parseProof(result.proof), publicSignals };
}

export const snarkjsVerifier: ThreadVerifier = {
  async warm(): Promise<void> {
    await readySnarkjs();
  },

  async verify(verificationKey: unknown, proof: unknown, publicSignals: unknown): Promise<boolean> {
    const key = parseVerificationKey(verificationKey);
    const signals = parsePublicSignals(publicSignals, key.nPublic);
    const parsed = parseProof(proof);
    const snarkjs = await readySnarkjs();
    return await snarkjs.groth16.verify(key, signals, parsed);
  },

  /** Verifies each item separately, because snarkjs has no batch verification. */
  async verifyBatch(verificationKey: unknown, items: readonly UncheckedClaim[]): Promise<BadProof[]> {
    const key = parseVerificationKey(verificationKey);
    const bad: BadProof[] = [];
    for (const [index, { proof, publicSignals }] of items.entries()) {
      try {
        if (!(await this.verify(key, proof, publicSignals))) bad.push({ index, confirmed: true });
      } catch (thrown) {
        const error = ZkraftError.from(thrown);
        if (!isMalformedClaim(error)) throw thrown;
        bad.push({ index, error, confirmed: true });
      }
    }
    return bad;
  },
};

/**
 * Imports snarkjs safely in a worker thread.
 *
 * It loads the `web-worker` package, which treats every non-main thread as one of its own workers. That package reads
 * `workerData`, modifies the global object and listens on the parent port forever. To prevent this, `isMainThread` is
 * overridden during the import. The override affects only `require`, and ES module imports still see the real value.
 */
async function loadInThread<Module>(load: () => Promise<Module>): Promise<Module> {
  const threads = createRequire(import.meta.url)('node:worker_threads') as { isMainThread: boolean };
  const { isMainThread } = threads;
  threads.isMainThread = true;
  try {
    return await load();
  } finally {
    threads.isMainThread = isMainThread;
  }
}
