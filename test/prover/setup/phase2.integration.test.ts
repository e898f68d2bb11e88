import assert from 'node:assert/strict';
import { readdirSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { it } from 'node:test';
import { openZkey } from '../../../src/prover/formats/index.ts';
import { checkProvingKey, phase2Setup } from '../../../src/prover/setup/index.ts';
import { ours, withPtau } from '../../support/ceremonies.ts';
import { chainCircuit } from '../../support/chain-circuit.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

// 10 constraints, in a domain of 16 points
const inputs = await withPtau(chainCircuit(9).r1cs);
const { r1cs, ptau } = inputs;
const directory = temporaryDirectory('test');
// Use a private temporary directory, so that leftover files can be attributed to the setup.
process.env.TMPDIR = temporaryDirectory('phase2');

function write(name: string, bytes: Uint8Array): string {
  writeFileSync(join(directory, name), bytes);
  return join(directory, name);
}
const path = write('small.ptau', ptau);

it('phase2Setup generates a folded key with one contribution that verifies against the r1cs and ptau files', async () => {
  const stages = new Set<string>();
  const { zkey, verificationKey } = await phase2Setup(r1cs, path, {
    threads: 0,
    onProgress: (stage) => stages.add(stage),
  });
  assert.deepEqual([...stages], ['key', 'contribution', 'folding', 'verification']);
  assert.equal(openZkey(zkey).isFolded, true);
  assert.deepEqual(checkProvingKey(zkey, { verificationKey }), verificationKey);
  assert.equal((await ours.verify(zkey, inputs)).length, 2);
  assert.deepEqual(readdirSync(tmpdir()), []);
});

it('checkProvingKey rejects an initial key, which has no phase 2 contribution', async () => {
  const initial = await ours.init(inputs);
  assert.throws(() => checkProvingKey(initial), isCodedError('key_refused', /no phase 2 contribution/));
});

it('phase2Setup rejects a missing file, a malformed r1cs file and a ptau file with inconsistent points', async () => {
  const options = { threads: 0 };
  await assert.rejects(phase2Setup(r1cs, join(directory, 'absent'), options), isCodedError('file_not_found'));
  await assert.rejects(phase2Setup(r1cs.subarray(1), path, options), isCodedError('r1cs_invalid'));
  // Replace tau^2 with tau^3. The powers of tau start at byte 80.
  const inconsistent = write('inconsistent', ptau.slice().copyWithin(80 + 2 * 64, 80 + 3 * 64, 80 + 4 * 64));
  await assert.rejects(phase2Setup(r1cs, inconsistent, options), isCodedError('ptau_invalid', /H points do not match/));
});

it('phase2Setup stops early and leaves no temporary files if it is aborted', async () => {
  const controller = new AbortController();
  const stages: string[] = [];
  const running = phase2Setup(r1cs, path, {
    threads: 0,
    signal: controller.signal,
    onProgress: (stage) => {
      stages.push(stage);
      controller.abort();
    },
  });
  await assert.rejects(running, isCodedError('cancelled'));
  assert.deepEqual(stages, ['key'], 'no progress may be reported after the abort');
  assert.deepEqual(readdirSync(tmpdir()), []);
});
