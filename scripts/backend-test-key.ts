/** Generates the key of a worker's test proof (src/worker/test-proof.ts). Each run gives another, equally good key. */
import { writeFileSync } from 'node:fs';
import { compileCircuit, singlePartySetup } from '../src/prover/internal.ts';
import { TEST_KEY_PATH, TEST_SQUARINGS } from '../src/worker/test-proof.ts';

const text = `pragma circom 2.1.6;
template Squares(n) {
  signal input x;
  signal s[n - 1];
  for (var i = 0; i < n - 1; i++) s[i] <== (i == 0 ? x : s[i - 1]) ** 2;
  signal output y <== s[n - 2] ** 2;
}
component main = Squares(${TEST_SQUARINGS});`;

const { r1cs } = await compileCircuit({ text });
writeFileSync(TEST_KEY_PATH, (await singlePartySetup(r1cs, { threads: 0 })).zkey);
