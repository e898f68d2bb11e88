/** Constraint systems that circom would not write, for comparisons of keys. They need not be satisfiable. */
import { R } from '../../../src/common/index.ts';
import { type Row, type Terms, writeR1cs } from '../../support/chain-circuit.ts';
import { range } from '../../support/hand-built.ts';
import { SeededRandom } from '../../support/seeded-random.ts';

const circuit = (wires: number, outputs: number, rows: readonly Row[]): Uint8Array =>
  writeR1cs({ wires, outputs, publicInputs: 0, privateInputs: 0, rows });

/** Returns a row with the same terms in all three matrices. */
const everywhere = (...terms: Terms): Row => [terms, terms, terms];

/** Eighteen values next to each power of two, counted from 0, r/2 and r. */
const EDGES = range(254).flatMap((bits) =>
  [0n, R / 2n, R].flatMap((base) =>
    [-1n, 0n, 1n].flatMap((step) => [1n, -1n].map((sign) => (base + R + sign * (2n ** BigInt(bits) + step)) % R)),
  ),
);

/** Returns `count` rows with two terms in each matrix, of which most have small coefficients. */
export function randomCircuit(count: number, wires = count): Uint8Array {
  const random = new SeededRandom(count);
  const coefficient = () => [1n, 1n, R - 1n, 2n, random.u64()][random.below(6)] ?? random.bigintBelow(R);
  const terms = (): Terms => range(2).map(() => [random.below(wires), coefficient()]);
  return circuit(
    wires,
    1,
    range(count).map(() => [terms(), terms(), terms()]),
  );
}

type Circuits = Readonly<Record<string, () => Uint8Array>>;

export const FEW_CIRCUITS: Circuits = {
  'terms that cancel': () =>
    circuit(6, 1, [
      everywhere([2, 1n], [2, R - 1n], [3, R / 3n], [3, R - R / 3n], [4, 1n], [4, 1n], [4, R - 2n]),
      everywhere([5, 1n], [5, R - 1n], [5, 1n], [1, 9n], [1, R - 9n]),
    ]),
  'an exactly full domain': () => randomCircuit(14),
};

export const ALL_CIRCUITS: Circuits = {
  ...FEW_CIRCUITS,
  'no constraints': () => circuit(3, 2, []),
  'only the constant wire': () => circuit(1, 0, []),
  'no private wires': () => circuit(3, 2, [[[[1, 1n]], [[1, 1n]], [[2, 1n]]]]),
  'no public signals': () => circuit(2, 0, [[[[1, 1n]], [[1, 1n]], [[0, 49n]]]]),
  'unused wires and empty rows': () => circuit(40, 2, [everywhere(), everywhere([17, 3n]), everywhere()]),
  'zero coefficients': () => circuit(5, 1, [everywhere([1, 0n], [2, 0n], [3, 0n]), everywhere([3, 1n], [4, 0n])]),
  'a wire twice in a row': () =>
    circuit(5, 1, [everywhere([2, 3n], [3, 1n], [2, 5n]), everywhere([1, R / 3n], [1, 7n], [4, 1n])]),
  'equal terms': () =>
    circuit(5, 1, [everywhere(...[1n, 5n, R / 3n].flatMap((x, i) => range(4).map(() => [2 + i, x] as const)))]),
  'one row more than a domain': () => randomCircuit(15),
  'coefficients of every size near 0, r/2 and r': () => {
    const terms = (matrix: number) => EDGES.map((x, i) => [2 + i, x] as const).filter(([i]) => i % 5 === matrix);
    return circuit(EDGES.length + 2, 1, [[terms(0), terms(1), [2, 3, 4].flatMap(terms)]]);
  },
  'one wire with coefficients of every size': () =>
    circuit(
      3,
      1,
      range(254).map((bits) => everywhere(...EDGES.slice(18 * bits, 18 * (bits + 1)).map((x) => [2, x] as const))),
    ),
  'a row with more than 2^17 terms': () =>
    circuit(2 ** 12, 1, [[range(2 ** 17 + 5).map((i) => [i % 2 ** 12, BigInt(1 + (i % 3))]), [[2, 1n]], []]]),
};
