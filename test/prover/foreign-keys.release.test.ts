/** Proves a batch with a key that another project published. */
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, describe, it } from 'node:test';
import { circuitFromFiles, createProver } from '../../src/prover/index.ts';
import { FOREIGN_CIRCUITS } from '../support/foreign-circuits.ts';
import { foreignPackage } from '../support/foreign-packages.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';

after(closeSnarkjs);

describe('published third-party keys', () => {
  it('UniRep scopeNullifier: a batch shares work between similar witnesses', async () => {
    const published = FOREIGN_CIRCUITS.find(({ name }) => name === 'UniRep scopeNullifier') ?? assert.fail();
    const directory = await foreignPackage(published.from);
    const { zkey, wasm, vkey } = published.files;
    const circuit = await circuitFromFiles({ zkey: join(directory, zkey), wasm: join(directory, wasm) });
    const verificationKey = JSON.parse(await readFile(join(directory, vkey), 'utf8'));
    const input = await published.input();
    await using prover = await createProver({ threads: 1 });
    const inputs = Array.from({ length: 8 }, (_, i) => ({
      ...input,
      scope: String(i >> 1),
      sig_data: String(i),
    }));
    for await (const member of prover.proveBatch(circuit, inputs)) {
      if ('error' in member) throw member.error;
      const { position, result } = member;
      const { proof, publicSignals, sharing } = result;
      assert.deepEqual([publicSignals[4], publicSignals[5]], [String(position), String(position >> 1)]);
      assert.ok(await snarkjsVerify(verificationKey, publicSignals, proof));
      if (position > 0) assert.ok(sharing && sharing.additions < sharing.additionsAlone / 2, JSON.stringify(sharing));
    }
  });
});
