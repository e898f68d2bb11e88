/** Compares witnesses and failures with and without the rewrite, for circuits that other projects published. */
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { it } from 'node:test';
import type { PinnedPackage } from '../../../bench/circuits/npm-package.ts';
import type { CircuitInput } from '../../../src/prover/types.ts';
import { benchCircuit } from '../../support/bench-circuits.ts';
import { FOREIGN_CIRCUITS } from '../../support/foreign-circuits.ts';
import { foreignPackage, UNIREP } from '../../support/foreign-packages.ts';
import { SEED } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { randomElement } from './field-semantics.ts';
import { bothWays } from './outcomes.ts';

const WAKU_RLN: PinnedPackage = {
  name: '@waku/rln',
  version: '0.1.8',
  sha512: 'LPEjqM0Thm35sMOCPsG8cBs4zkAFmckiwYAcu+2OURUcpC6QcgtAfGmi+Q5IDUokOMylItb/hqFdt2HufRyPog==',
};

const bits = (length: number): number[] => Array.from({ length }, (_, i) => i % 2);
const counting = (length: number): number[] => Array.from({ length }, (_, i) => i + 1);
const member = {
  identity_secret: 123456789,
  attester_id: 1000,
  chain_id: 10,
  data: counting(6),
  state_tree_indices: bits(17),
  state_tree_elements: counting(17),
};
const epochKey = { ...member, epoch: 7, nonce: 1, reveal_nonce: 1, sig_data: 555 };

/** Calculators that have no entry in `FOREIGN_CIRCUITS`, with a valid input for each. */
const OTHERS: readonly (readonly [PinnedPackage, string, CircuitInput])[] = [
  [UNIREP, 'zksnarkBuild/epochKey.wasm', epochKey],
  [
    UNIREP,
    'zksnarkBuild/reputation.wasm',
    {
      ...epochKey,
      prove_graffiti: 0,
      graffiti: 0,
      min_rep: 0,
      max_rep: 1,
      prove_min_rep: 0,
      prove_max_rep: 1,
      prove_zero_rep: 0,
    },
  ],
  [
    UNIREP,
    'zksnarkBuild/userStateTransition.wasm',
    {
      ...member,
      from_epoch: 7,
      to_epoch: 8,
      history_tree_indices: bits(17),
      history_tree_elements: counting(17),
      new_data: new Array(18).fill(0),
      epoch_tree_root: 9,
      epoch_tree_indices: bits(51),
      epoch_tree_elements: counting(51),
    },
  ],
  [
    WAKU_RLN,
    'dist/resources/rln.wasm',
    {
      identity_secret: 1,
      path_elements: counting(20),
      identity_path_index: bits(20),
      x: 2,
      epoch: 3,
      rln_identifier: 4,
    },
  ],
];

/** Compares the outcomes for a valid input, and for copies of it in each of which one value is random. */
async function compare(path: string, input: CircuitInput, variants: number): Promise<void> {
  const { isRewritten, outcome } = bothWays(await readFile(path));
  assert.ok(isRewritten);
  assert.match(outcome(input), /^witness /);
  const random = new SeededRandom(SEED);
  const signals = Object.entries(input);
  for (let i = 0; i < variants; i++) {
    const [name, given] = signals[i % signals.length] ?? assert.fail();
    const values: unknown[] = [given].flat();
    values[random.below(values.length)] = randomElement(random);
    assert.doesNotMatch(outcome({ ...input, [name]: values } as CircuitInput), /^invalid_input/);
  }
}

for (const { name, from, files, input } of FOREIGN_CIRCUITS) {
  it(`the rewrite does not change the outcomes of ${name}`, async () => {
    await compare(join(await foreignPackage(from), files.wasm), await input(), 30);
  });
}

for (const [from, file, input] of OTHERS) {
  it(`the rewrite does not change the outcomes of ${file} in ${from.name}`, async () => {
    await compare(join(await foreignPackage(from), file), input, 30);
  });
}

for (const name of ['semaphore-20', 'sha256', 'rsa'] as const) {
  it(`the rewrite does not change the outcomes of the benchmark circuit ${name}`, async () => {
    const { wasm, input } = await benchCircuit(name);
    await compare(wasm, JSON.parse(await readFile(input, 'utf8')), 6);
  });
}
