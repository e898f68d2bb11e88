import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, it } from 'node:test';
import { parseZkey, SCALAR_BYTES } from '../../src/prover/formats/index.ts';
import { chainCircuit } from '../support/chain-circuit.ts';
import { cachedSetup } from '../support/compiled-circuits.ts';
import { closeSnarkjs, snarkjsProve, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { writeTiledKey } from '../support/tiled-key.ts';
import { writeWtns } from '../support/wtns.ts';

const directory = temporaryDirectory('tiled-key');
after(closeSnarkjs);

it('a snarkjs proof from a tiled key verifies under the original verification key, unless an extra wire is altered', async () => {
  const chain = chainCircuit(10);
  const small = await cachedSetup(chain.r1cs);
  const paths = { zkey: join(directory, 'tiled.zkey'), wtns: join(directory, 'tiled.wtns') };
  await writeTiledKey({ zkey: small.zkey, wtns: writeWtns(chain.witness(3n, 5n)) }, { tiles: 8, wirePairs: 52 }, paths);
  const [zkey, wtns] = [readFileSync(paths.zkey), readFileSync(paths.wtns)];
  const { header } = parseZkey(zkey);
  assert.deepEqual([header.domainSize, header.wires], [16 * 8, 15 + 2 * 52]);
  const givesValidProof = async (): Promise<boolean> => {
    const { proof, publicSignals } = await snarkjsProve(new Uint8Array(zkey), new Uint8Array(wtns));
    return await snarkjsVerify(small.verificationKey, publicSignals, proof);
  };
  assert.equal(await givesValidProof(), true);
  wtns.fill(0, wtns.length - SCALAR_BYTES);
  assert.equal(await givesValidProof(), false);
});
