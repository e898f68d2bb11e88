/** Writes the checks of every export into an application, with the files that they read. */
import { readFileSync } from 'node:fs';
import { gzipSync } from 'node:zlib';
import { poseidon2, poseidon3 } from 'poseidon-lite';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../support/compiled-circuits.ts';
import { putBuiltInKeys, putMerkleKeys } from '../support/shared-keys.ts';
import { smallPtau, snarkjsWtns } from '../support/snarkjs-oracle.ts';
import type { Application } from './application.ts';

/** A tree of this depth has enough blocks to start the hashing threads. */
const TREE_DEPTH = 14;
/** FFLONK needs the most powers of tau. */
const PTAU_POWER = 6;

/** Can start snarkjs's threads, so the caller must call `closeSnarkjs` afterwards. */
export async function writeCheckFiles(app: Application): Promise<void> {
  const { r1cs, wasm } = await cachedCompile(SQUARE_CIRCUIT);
  const { zkey, verificationKey } = await cachedSetup(r1cs);
  let root = 1n;
  for (let level = 0; level < TREE_DEPTH; level++) root = poseidon2([root, root]);
  const [hash, sparseRoot] = [`${poseidon2([1, 2])}`, `${poseidon3([1, 2, 1])}`];
  for (const name of ['watch.cjs', 'client-checks.cjs', 'prover-checks.cjs', 'snarkjs-checks.cjs']) {
    app.write(name, readFileSync(new URL(name, import.meta.url)));
  }
  for (const [name, contents] of Object.entries({
    'circuit.json': JSON.stringify(verificationKey),
    'circuit.r1cs': r1cs,
    'circuit.sym': '1,1,0,main.out\n2,2,0,main.a\n',
    'circuit.wasm': wasm,
    'circuit.wtns': await snarkjsWtns(wasm, { a: '6' }),
    'circuit.zkey': zkey,
    'circuit.zkey.gz': gzipSync(zkey),
    'entries.csv': 'key,value\n1,2\n',
    'expected.json': JSON.stringify({ leafCount: 2 ** TREE_DEPTH, root: `${root}`, hash, sparseRoot }),
    'pot.ptau': await smallPtau(PTAU_POWER),
    // The checksum of this address is wrong.
    'rows.csv': `address,amount\n0x${'aB'.repeat(20)},1\n`,
  })) {
    app.write(name, contents);
  }
  await putBuiltInKeys(await putMerkleKeys(app.path('.zkraft/artifacts'), [4]), 'merkle-append-1-1');
}
