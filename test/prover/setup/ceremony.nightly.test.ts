import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, describe } from 'node:test';
import { PACKAGE_ROOT } from '../../../src/common/index.ts';
import { ours, withPtau } from '../../support/ceremonies.ts';
import { cachedCompile, merkleSource, SQUARE_CIRCUIT } from '../../support/compiled-circuits.ts';
import { closeSnarkjs, smallPtau } from '../../support/snarkjs-oracle.ts';
import { randomCircuit } from './odd-circuits.ts';
import { onThreads, testSameKeys } from './same-keys.ts';

after(closeSnarkjs);

/** A prepared file of 2^15 powers that snarkjs ships for its own tests. */
const FOREIGN_PTAU = 'node_modules/circom_tester/node_modules/snarkjs/test/plonk_circuit/powersOfTau15_final.ptau';

describe('the same bytes as snarkjs', () => {
  const foreignPtau = () => new Uint8Array(readFileSync(join(PACKAGE_ROOT, FOREIGN_PTAU)));
  testSameKeys("circom's square, with a ptau file of snarkjs", async () => ({
    r1cs: (await cachedCompile(SQUARE_CIRCUIT)).r1cs,
    ptau: await smallPtau(3),
  }));
  testSameKeys('merkle-4, with a foreign ptau file', async () => ({
    r1cs: (await cachedCompile(merkleSource(4))).r1cs,
    ptau: foreignPtau(),
  }));
  testSameKeys('a domain of 2^14', () => withPtau(randomCircuit(2 ** 13, 500)), [onThreads]);
  // Above 2^14, snarkjs hashes one more H point. If the domain fills the file, it reads that beyond the powers of tau.
  const large = () => randomCircuit(2 ** 14 + 100, 500);
  testSameKeys(
    'a domain of 2^15 that fills a foreign ptau file',
    async () => ({ r1cs: large(), ptau: foreignPtau() }),
    [onThreads],
  );
  testSameKeys('a domain of 2^15 and a larger ptau file', () => withPtau(large(), { capacity: 2 ** 16 }), [ours]);
});
