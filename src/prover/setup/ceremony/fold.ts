/**
 * Derives a key's folded points without any secret, and checks them. docs/design/kernels.md explains what they are for.
 *
 * Let w be the root of unity of order n, and g^2 = w. Three NTTs over G1 transform the key's H points:
 *
 *   M_k = -2 g^k sum_j w^(j k) H_j      F_i = sum_k w^(-i k) M_k / n      E_i = -sum_k w^(-i k) k M_k / n^2
 *
 * The folded H points are F_i for the used rows. The folded C point of a wire is its C point, if it has one, plus the
 * sum of E_i times the wire's coefficient in row i of the matrix C.
 */

import { requireObject } from '../../../common/core/index.ts';
import { Fr, G1, rootOfUnity } from '../../bn254/index.ts';
import {
  checkHeaderPoints,
  type FileSource,
  G1_BYTES,
  g1ToMontgomery,
  readInto,
  SCALAR_BYTES,
  usedRows,
  ZKEY_SECTION_IDS,
  type ZkeyFile,
  type ZkeySectionName,
} from '../../formats/index.ts';
import type { PointSource } from '../../msm/index.ts';
import { reversedBits } from '../../polynomials/ntt.ts';
import { allowedThreads } from '../../threads/thread-count.ts';
import { copyPoint, partsOf, pointsIn, pointWorkBytes } from '../math/index.ts';
import { SetupPool } from '../pool.ts';
import { requireSameConstraints } from '../same-circuit.ts';
import { combine, combineMonomials, randomWeights, transform } from './combinations.ts';
import {
  type CeremonyOptions,
  type Circuit,
  copiedSection,
  type KeyOutput,
  keyPoints,
  openCircuit,
  openKey,
  type Report,
  reportTo,
  SCALED_POINTS,
  sharedBytes,
  stagesOf,
  writeKey,
} from './files.ts';
import { addProducts } from './initial-key.ts';
import { refuse } from './transcript.ts';

/**
 * Writes a copy of a key with folded points, which make zkraft's proofs faster. The verification key and the proofs
 * stay the same. The result depends only on the key and the circuit.
 *
 * Rejects with `zkey_invalid` if the key is malformed or its matrices A and B differ from the circuit's. A key does not
 * contain the matrix C, so a circuit that differs only there gives a key whose proofs fail their self-check. Also rejects
 * with `key_refused` (a point is invalid), `r1cs_invalid`, `circuit_too_large`, `file_not_found`, `file_invalid`,
 * `file_exists`, `disk_full` or `cancelled`.
 *
 * @example
 * await foldKey({ zkey: 'final.zkey', r1cs: 'circuit.r1cs', out: 'folded.zkey' });
 */
export async function foldKey(
  files: { readonly zkey: FileSource; readonly r1cs: FileSource; readonly out: KeyOutput },
  options: CeremonyOptions = {},
): Promise<void> {
  requireObject(files, 'files', '{ zkey, r1cs, out }');
  await using pool = await SetupPool.create(options);
  const key = openKey(files.zkey);
  const circuit = openCircuit(files.r1cs);
  requireSameConstraints(key, circuit);
  checkHeaderPoints(key.header, 'key_refused');
  const names = (Object.keys(ZKEY_SECTION_IDS) as ZkeySectionName[]).filter(
    (name) => name !== 'folded' && key.ranges[name],
  );
  const length = (1 + circuit.wires + usedRows(circuit)) * G1_BYTES;
  await writeKey(pool, files.out, key.header, [
    ...names.map((name) => copiedSection(key, name)),
    { name: 'folded', length, chunks: foldedSection(pool, key, circuit, reportTo(options)) },
  ]);
}

async function* foldedSection(
  pool: SetupPool,
  key: ZkeyFile,
  circuit: Circuit,
  report: Report,
): AsyncGenerator<Uint8Array> {
  const { domainSize: n, wires, publics, delta1 } = key.header;
  const bits = Math.log2(n);
  const root = rootOfUnity(n);
  const minusInverse = Fr.neg(Fr.inverse(BigInt(n)));
  const stages = stagesOf(report, {
    'NTT 1 of 3': bits,
    scaling: 4,
    'NTT 2 of 3': bits,
    'C points': 0.5,
    'NTT 3 of 3': bits,
  });
  const workBytes = pointWorkBytes(pool.kernels, 'g1', 1);
  const m = sharedBytes(n * G1_BYTES);
  const e = sharedBytes(n * G1_BYTES);
  const spare = sharedBytes(n * G1_BYTES);
  const scale = async (
    out: Uint8Array,
    scalars: { factor: bigint; ratio?: bigint },
    onProgress: Report,
  ): Promise<void> => {
    const calls = partsOf(pointsIn(m), SCALED_POINTS).map(
      (source) => ({ kind: 'scale-each', source, ...scalars }) as const,
    );
    let at = 0;
    for await (const points of pool.stream(calls, workBytes, onProgress)) {
      out.set(points, at);
      at += points.length;
    }
  };

  // Read C first, so that a damaged point is reported before the long steps.
  await combine(pool, { source: keyPoints(key, 'c') }, sharedBytes(wires * SCALAR_BYTES));
  await transformPoints(pool, keyPoints(key, 'h'), root, m, spare, stages['NTT 1 of 3']);
  await scale(m, { factor: Fr.mul(2n, minusInverse), ratio: rootOfUnity(2 * n) }, (fraction) =>
    stages.scaling(fraction / 2),
  );
  await scale(e, { factor: minusInverse }, (fraction) => stages.scaling((1 + fraction) / 2));
  await transformPoints(pool, pointsIn(e), Fr.inverse(root), e, spare, stages['NTT 2 of 3']);
  const c = sharedBytes(wires * G1_BYTES);
  readInto(key.file, key.ranges.c.offset, c.subarray((publics + 1) * G1_BYTES));
  await addProducts(pool, circuit.blocks, [{ matrix: 2, points: pointsIn(e) }], c, stages['C points']);
  yield* [g1ToMontgomery([delta1]), c];
  await transformPoints(pool, pointsIn(m), Fr.inverse(root), m, spare, stages['NTT 3 of 3']);
  yield m.subarray(0, usedRows(circuit) * G1_BYTES);
}

/** Writes the sums of root^(j k) * P_j to `out`, which may hold the points P of `input`. `spare` has the same size. */
async function transformPoints(
  pool: SetupPool,
  input: PointSource,
  root: bigint,
  out: Uint8Array,
  spare: Uint8Array,
  report: Report,
): Promise<void> {
  const n = input.to;
  const bits = Math.log2(n);
  let source = input;
  for (let stage = 0; stage < bits; stage++) {
    const span = 2 ** stage;
    const shared = {
      kind: 'butterflies',
      out: stage % 2 === 0 ? spare : out,
      root: Fr.pow(root, BigInt(span)),
      span,
    } as const;
    const calls = partsOf({ ...source, to: n / 2 }, SCALED_POINTS).map((part) => ({ ...shared, source: part }));
    await pool.all(calls, pointWorkBytes(pool.kernels, 'g1', 1), (fraction) => report((stage + fraction) / bits));
    source = pointsIn(shared.out);
  }
  // The stages leave their result in bit-reversed order.
  if (bits % 2 === 0) spare.set(out);
  for (let i = 0; i < n; i++) copyPoint(out, i, spare, reversedBits(i, bits), G1_BYTES);
}

/**
 * Checks a key's folded points against its C and H points and the circuit. Does nothing if the key has none that a
 * prover would use. Rejects with `key_refused` if they differ from the result of `foldKey`, and otherwise as it does.
 */
export async function checkFoldedPoints(
  files: { readonly zkey: FileSource; readonly r1cs: FileSource },
  options: CeremonyOptions = {},
): Promise<void> {
  const key = openKey(files.zkey);
  if (!key.isFolded) return;
  await using pool = await SetupPool.create(options);
  const circuit = openCircuit(files.r1cs);
  requireSameConstraints(key, circuit);
  await checkFolded(pool, key, circuit, (fraction) => reportTo(options)(fraction, 'folded points'));
}

/**
 * Compares a random combination of the folded points with the same combination of their definitions. The NTTs then act
 * on the weights instead of on points. The key and the circuit must have the same sizes.
 */
export async function checkFolded(pool: SetupPool, key: ZkeyFile, circuit: Circuit, report: Report): Promise<void> {
  const { domainSize: n, wires, publics } = key.header;
  const rows = usedRows(circuit);
  const reject = (): never =>
    refuse(
      'its folded points do not match its other points and the circuit',
      'derive them again with zkraft setup --fold KEY --r1cs FILE --out FILE',
    );
  const { offset = 0, length } = key.ranges.folded ?? {};
  if (length !== (1 + wires + rows) * G1_BYTES) reject();
  const weights = randomWeights(wires + rows, wires + n);
  const ofWires = weights.subarray(0, wires * SCALAR_BYTES);
  const ofRows = weights.subarray(wires * SCALAR_BYTES);
  const source = { ...keyPoints(key, 'c'), offset, from: 1, to: 1 + wires + rows, name: 'folded points' };
  const actual = await combine(pool, { source }, weights, (fraction) => report(fraction / 2));
  const ofC = await combine(pool, { source: keyPoints(key, 'c') }, ofWires.subarray((publics + 1) * SCALAR_BYTES));

  const ofE = sharedBytes(n * SCALAR_BYTES);
  await pool.all(
    circuit.blocks.map((block) => ({ kind: 'row-sums', block, wires: ofWires, out: ofE }) as const),
    0,
  );
  await transform(pool, ofRows, 'inverse');
  await transform(pool, ofE, 'inverse');
  await pool.run({ kind: 'subtract-ramp', a: ofRows, b: ofE });
  const ofH = await combineMonomials(pool, key, ofRows, (fraction) => report((1 + fraction) / 2));
  if (!G1.equals(actual, G1.add(ofC, G1.multiply(ofH, Fr.inverse(BigInt(n) ** 2n))))) reject();
}

export interface FoldingEstimate {
  /** The time that `foldKey` takes on a typical server. */
  readonly seconds: number;
  /** Whether that time is at most a minute. Commands fold such a key without being asked. */
  readonly isQuick: boolean;
  /** How many times as fast a warm proof becomes: with a witness of full-size values, and with a witness of bits. */
  readonly gain: readonly [least: number, most: number];
}

/** Time for one multiplication of a G1 point on one core of a Zen 3 server. */
const MULTIPLY_SECONDS = 45e-6;

/** Estimates the cost and the benefit of `foldKey` from the circuit's size. Throws as `foldKey` does for an r1cs file. */
export function estimateFolding(r1cs: FileSource, threads = allowedThreads()): FoldingEstimate {
  const { domainSize: n, wires, products, publics } = openCircuit(r1cs);
  const multiplications = n * (1.5 * (Math.log2(n) - 2) + 2);
  const busyThreads = Math.max(1, Math.min(threads, n / 2 / SCALED_POINTS));
  // The unit of cost is one point of the H MSM. An NTT costs 1/15 per row. The other MSMs and the witness cost about 3.5
  // per wire if the values are of full size, and 0.35 if they are bits. Linear constraints have zero folded scalars.
  const gain = (perWire: number): number =>
    (n + (6 * n) / 15 + perWire * wires) / (products + publics + 1 + (4 * n) / 15 + perWire * wires);
  const seconds = (multiplications * MULTIPLY_SECONDS) / busyThreads;
  return { seconds, isQuick: seconds <= 60, gain: [gain(3.5), gain(0.35)] };
}
