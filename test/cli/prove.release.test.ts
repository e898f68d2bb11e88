/** Tests `zkraft prove` with trees that need keys of other depths. */
import assert from 'node:assert/strict';
import { after, afterEach, beforeEach, describe, it } from 'node:test';
import { callCli } from '../support/cli.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { closeSnarkjs } from '../support/snarkjs-oracle.ts';
import { ProofFiles } from './proof-files.ts';

// Each test has its own directory, because the command refuses to replace the verification key of another circuit.
let files: ProofFiles;
after(closeSnarkjs);

describe('zkraft prove --path and --index', () => {
  beforeEach(() => {
    files = new ProofFiles();
  });
  afterEach(() => files.remove());

  // The expected roots were computed with @zk-kit/imt.
  it('zkraft prove --index proves a leaf of a tree with more than 1,000 leaves, read from a CSV column', async () => {
    await putMerkleKeys(files.pathOf('data/artifacts'), [16]);
    const rows = Array.from({ length: 1001 }, (_, i) => `member ${i},${11 * (i + 1)}\n`);
    const leaves = files.file('members.csv', `name,leaf\n${rows.join('')}`);
    const run = await callCli(files.customArgs('--leaves', leaves, '--column', 'leaf', '--index', '3'));
    assert.equal(run.code, 0, run.stdout);
    await files.assertWrittenProof([
      '14638140618940559720096987654642237435209098303901988785295315215857189005718',
      '0',
    ]);
  });

  it('zkraft prove proves the remaining leaves of a tree with a removed leaf, but not the removed leaf', async () => {
    await putMerkleKeys(files.pathOf('data/artifacts'), [4, 8]);
    const args = files.customArgs('--leaves', files.file('removed.txt', '11\n0\n33\n'));
    assert.equal((await callCli([...args, '--index', '0'])).code, 0);
    await files.assertWrittenProof([
      '18709758754360298180998458380912875353122471784259043458330859260811039210388',
      '0',
    ]);
    assert.match((await callCli([...args, '--index', '1'])).stdout, /invalid_leaf".*removed leaf/s);
    const { proved, failed } = (await callCli([...args, '--indices', 'all', '--depth', '4'])).json();
    assert.deepEqual([proved, failed], [2, 0]);
  });
});
