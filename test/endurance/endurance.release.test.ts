/** Checks that a long series of proofs stays valid and does not leak memory. See README.md. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runEndurance } from './endurance.ts';
import { checkMemoryGrowth, megabytesText } from './memory-growth.ts';

const PROOFS = Number(process.env.ZKRAFT_ENDURANCE_PROOFS ?? 600);
const DEPTH = Number(process.env.ZKRAFT_ENDURANCE_DEPTH ?? 4);
/**
 * After `WARMUP_PROOFS` proofs, the resident set size (RSS) may grow by at most a factor of `GROWTH_MAX`. A short run
 * needs more tolerance, because V8's heaps are still growing. Even the higher limit detects a leak of the prover's
 * scratch memory, which would cost megabytes per proof.
 */
const [WARMUP_PROOFS, GROWTH_MAX] = PROOFS >= 10_000 ? [500, 1.1] : [200, 1.25];

test(`${PROOFS} consecutive proofs verify, and memory growth stays within the limit`, async (t) => {
  const { samples, proofs, verifiedBySnarkjs } = await runEndurance({
    proofs: PROOFS,
    depth: DEPTH,
    threads: 2,
    sampleInterval: 100,
    snarkjsInterval: 60,
    onSample: ({ proofs: done, rssBytes }) => t.diagnostic(`${done} proofs, RSS ${megabytesText(rssBytes)}`),
  });
  assert.equal(proofs, PROOFS);
  assert.equal(verifiedBySnarkjs, Math.ceil(PROOFS / 60));
  const { pass, text } = checkMemoryGrowth(samples, WARMUP_PROOFS, GROWTH_MAX);
  assert.ok(pass, text);
});
