/** Describes keys of any size without a file, for tests of what follows from a header alone. */
import { COEFFICIENT_BYTES, G1_BYTES, G2_BYTES, type ZkeyFile } from '../../src/prover/formats/index.ts';

/** By default, the proportions are those of ZK Email's verifier. */
export function keyHeader(
  domainBits: number,
  { wires = Math.floor(0.7 * 2 ** domainBits), coefficientsPerWire = 3, isFolded = false } = {},
): ZkeyFile {
  const [domainSize, publics] = [2 ** domainBits, 20];
  const lengths = {
    coefficients: 4 + coefficientsPerWire * wires * COEFFICIENT_BYTES,
    a: wires * G1_BYTES,
    b1: wires * G1_BYTES,
    b2: wires * G2_BYTES,
    c: (wires - publics - 1) * G1_BYTES,
    h: domainSize * G1_BYTES,
    ...(isFolded && { folded: (1 + wires + domainSize) * G1_BYTES }),
  };
  const ranges = Object.fromEntries(Object.entries(lengths).map(([name, length]) => [name, { offset: 0, length }]));
  return { file: new Uint8Array(), header: { wires, publics, domainSize }, ranges, isFolded } as ZkeyFile;
}

/** The calculator of such a circuit, which has 200 bytes of memory per wire. */
export const calculatorOf = ({ header }: ZkeyFile) => ({ memoryBytes: 200 * header.wires, fileBytes: 6_000_000 });
