/** The script of the page and Web Worker in browser.e2e.test.ts. It uses `zkraft/verifier` as an application would. */
import { createVerifier } from '/dist/src/prover/verifier/index.js';

const ROUNDS = 5;
const ROUND_PROOFS = 40;

/** Returns the result of a verification, or its error code. */
async function outcomeOf(verify) {
  try {
    return await verify();
  } catch (error) {
    return error.code ?? `unexpected error: ${error}`;
  }
}

/** Runs all checks with one set of verifier options, and returns the results as plain JSON. */
async function verifyAll({ options, key, good, mutated, outOfRange, batch }) {
  const startMs = performance.now();
  const verifier = await createVerifier(options);
  const loadMs = performance.now() - startMs;
  const verify = (claim) => outcomeOf(() => verifier.verify(key, claim.proof, claim.publicSignals));
  const firstStartMs = performance.now();
  const outcomes = { good: await verify(good) };
  const firstMs = performance.now() - firstStartMs;
  outcomes.mutated = await verify(mutated);
  outcomes.outOfRange = await verify(outOfRange);
  outcomes.insecureKey = await outcomeOf(() =>
    verifier.verify({ ...key, vk_delta_2: key.vk_gamma_2 }, good.proof, good.publicSignals),
  );
  const bad = await verifier.verifyBatch(key, batch);
  const rounds = [];
  for (let round = 0; round < ROUNDS; round++) {
    const roundStartMs = performance.now();
    // Time many proofs together, because a page's clock has a resolution of 0.1 ms.
    for (let i = 0; i < ROUND_PROOFS; i++) await verifier.verify(key, good.proof, good.publicSignals);
    rounds.push((performance.now() - roundStartMs) / ROUND_PROOFS);
  }
  const { tier, reasons } = verifier;
  verifier.close();
  outcomes.closed = await verify(good);
  return {
    tier,
    reasons,
    outcomes,
    bad: bad.map(({ index, error, confirmed }) => ({ index, code: error?.code ?? null, confirmed })),
    isIsolated: globalThis.crossOriginIsolated,
    loadMs,
    firstMs,
    verifyMs: rounds.sort((a, b) => a - b),
  };
}

if (globalThis.document === undefined) {
  globalThis.onmessage = ({ data }) =>
    verifyAll(data).then(
      (all) => globalThis.postMessage({ all }),
      (error) => globalThis.postMessage({ error: String(error) }),
    );
} else {
  globalThis.verifyAll = verifyAll;
  globalThis.verifyAllInWorker = (request) =>
    new Promise((resolve, reject) => {
      const worker = new Worker(import.meta.url, { type: 'module' });
      worker.onmessage = ({ data: { all, error } }) => {
        worker.terminate();
        if (all) resolve(all);
        else reject(new Error(error));
      };
      worker.onerror = (event) => reject(new Error(event.message));
      worker.postMessage(request);
    });
}
