/**
 * Contributions to phase 2 of a ceremony (Bowe, Gabizon and Miers, eprint 2017/1050, section 7). A contributor draws a
 * factor d, multiplies delta by it, divides the C and H points by it, and adds a proof of knowledge of d.
 *
 * The factor is drawn into the pool's shared memory. It is never put into a message or a BigInt, and the pool wipes that
 * memory however the step ends. The arithmetic is not constant-time; see variable-base.ts.
 */
import { randomBytes } from 'node:crypto';
import { isUint8Array } from 'node:util/types';
import {
  BEACON_BYTES_MAX,
  ITERATIONS_EXP_MAX,
  ITERATIONS_EXP_MIN,
  requireObject,
  viewOf,
  writeInteger,
  ZkraftError,
} from '../../../common/core/index.ts';
import { checkOutput, sha256 } from '../../../common/node/index.ts';
import { type G1Point, G2 } from '../../bn254/index.ts';
import {
  type Beacon,
  checkHeaderPoints,
  type FileSource,
  g1ToMontgomery,
  g2ToMontgomery,
  NAME_CHARS_MAX,
  readContributions,
  readG2Montgomery,
  SCALAR_BYTES,
  writeContributions,
} from '../../formats/index.ts';
import type { GroupName } from '../../msm/index.ts';
import { invertScalar, partsOf, pointsIn, pointWorkBytes, transformWorkBytes } from '../math/index.ts';
import { SetupPool } from '../pool.ts';
import { drawScalar } from '../trapdoor.ts';
import { History, Sampler } from './challenge.ts';
import {
  type CeremonyOptions,
  copiedSection,
  type KeyOutput,
  keyPoints,
  openKey,
  outputOf,
  type Report,
  reportTo,
  SCALED_POINTS,
  type Section,
  sectionOf,
  stagesOf,
  writeKey,
} from './files.ts';
import { deltaAfter, deriveBeacon, describeTranscript, type Transcript } from './transcript.ts';

export interface ContributionRequest {
  readonly zkey: FileSource;
  readonly out: KeyOutput;
  /** A public label of at most 64 UTF-16 code units. */
  readonly name?: string | undefined;
}

/** The transcript of the new key. The new contribution is the last one. */
export interface ContributionResult extends Transcript {
  /** False if gamma is not 1, as in a development key. Such a key never verifies. */
  readonly isFromCeremony: boolean;
}

const invalid = (field: string, reason: string, remedy?: string): ZkraftError =>
  new ZkraftError('invalid_input', `${field} ${reason}`, { field, remedy });

/**
 * Adds a contribution whose secret comes from the operating system. `entropy` is mixed into that randomness, and cannot
 * weaken it. Folded points are dropped. The function does not verify the earlier contributions.
 *
 * Rejects with `zkey_invalid`, `key_refused` (a point is invalid), `invalid_input`, `circuit_too_large`,
 * `file_not_found`, `file_invalid`, `file_exists`, `disk_full` or `cancelled`.
 *
 * @example
 * const { contributions } = await contributeToKey({ zkey: '0.zkey', out: '1.zkey', name: 'Alice' });
 * const hashToPublish = Buffer.from(contributions.at(-1).hash).toString('hex');
 */
export async function contributeToKey(
  request: ContributionRequest & { readonly entropy?: string | undefined },
  options: CeremonyOptions = {},
): Promise<ContributionResult> {
  requireObject(request, 'request', '{ zkey, out }');
  const { entropy } = request;
  if (entropy !== undefined && typeof entropy !== 'string') throw invalid('entropy', 'must be a string');
  return await contribute(request, undefined, options, async (_pool, factor) => {
    const pad = entropy === undefined ? new Uint8Array(SCALAR_BYTES) : sha256(entropy);
    drawScalar(factor, (count) => {
      const bytes = randomBytes(count);
      for (let i = 0; i < count; i++) (bytes[i] as number) ^= pad[i] as number;
      return bytes;
    });
    pad.fill(0);
    return new Sampler(randomBytes(32)).g1();
  });
}

/**
 * Adds a contribution that is derived from public randomness. The bytes equal those of `snarkjs zkey beacon`. A beacon
 * has no secret, so it does not make a key secure. `iterationsExp` is from 10 to 63. Rejects as `contributeToKey` does.
 *
 * @example
 * // Use a value that was announced before anyone could know it, such as the hash of a future block.
 * const hash = Buffer.from('9c22ff5f21f0b81b113e63f7db6da94f', 'hex');
 * await applyBeacon({ zkey: '1.zkey', out: 'final.zkey', hash, iterationsExp: 10 });
 */
export async function applyBeacon(
  request: ContributionRequest & Beacon,
  options: CeremonyOptions = {},
): Promise<ContributionResult> {
  requireObject(request, 'request', '{ zkey, out, hash, iterationsExp }');
  const { hash, iterationsExp } = request;
  if (!isUint8Array(hash)) throw invalid('hash', 'must be a Uint8Array', "convert text with Buffer.from(text, 'hex')");
  if (hash.length < 1 || hash.length > BEACON_BYTES_MAX) {
    throw invalid('hash', `has ${hash.length} bytes; it must have from 1 to ${BEACON_BYTES_MAX}`);
  }
  if (!Number.isInteger(iterationsExp) || iterationsExp < ITERATIONS_EXP_MIN || iterationsExp > ITERATIONS_EXP_MAX) {
    throw invalid(
      'iterationsExp',
      `is ${iterationsExp}; it must be an integer from ${ITERATIONS_EXP_MIN} to ${ITERATIONS_EXP_MAX}`,
    );
  }
  const beacon = { hash, iterationsExp };
  return await contribute(request, beacon, options, async (pool, into, report) => {
    const { factor, s } = await deriveBeacon(pool, beacon, report);
    writeInteger(viewOf(into), 0, factor);
    return s;
  });
}

/** `draw` writes the factor to its second argument, and returns the point s of the proof of knowledge. */
async function contribute(
  { zkey, out, name }: ContributionRequest,
  beacon: Beacon | undefined,
  options: CeremonyOptions,
  draw: (pool: SetupPool, factor: Uint8Array, report: Report) => Promise<G1Point>,
): Promise<ContributionResult> {
  if (name !== undefined && typeof name !== 'string') throw invalid('name', 'must be a string');
  if (name !== undefined && name.length > NAME_CHARS_MAX) {
    throw invalid('name', `has ${name.length} characters; the limit is ${NAME_CHARS_MAX}`);
  }
  // A beacon can take hours, so check the output first.
  if (typeof out !== 'function') await checkOutput(outputOf(out));
  await using pool = await SetupPool.create(options);
  const { kernels } = pool;
  const key = openKey(zkey);
  const before = readContributions(key);
  // Multiplying a point of small order would reveal a part of the secret. C and H are checked while they are read.
  checkHeaderPoints(key.header, 'key_refused');
  const stages = stagesOf(reportTo(options), {
    // A multiplication takes as long as about 32 hashes.
    beacon: beacon ? 2 ** beacon.iterationsExp / 32 : 0,
    'C points': key.header.wires,
    'H points': key.header.domainSize,
  });

  const factorAt = pool.allocate(SCALAR_BYTES);
  const inverseAt = pool.allocate(SCALAR_BYTES);
  const s = g1ToMontgomery([
    await draw(pool, new Uint8Array(kernels.memory.buffer, factorAt, SCALAR_BYTES), stages.beacon),
  ]);
  invertScalar(kernels, inverseAt, factorAt, pool.allocate(transformWorkBytes(kernels, 2)));
  const times = (point: Uint8Array, group: GroupName): Promise<Uint8Array> =>
    pool.run({ kind: 'scale', source: pointsIn(point, group), scalarAt: factorAt }, pointWorkBytes(kernels, group, 1));
  const [sd, delta, delta2] = await Promise.all([
    times(s, 'g1'),
    times(g1ToMontgomery([key.header.delta1]), 'g1'),
    times(g2ToMontgomery([key.header.delta2]), 'g2'),
  ]);
  const challenge = new History(before).challengeFor({ s, sd });
  const rd = await times(g2ToMontgomery([new Sampler(challenge).g2()]), 'g2');
  const after = { ...before, records: [...before.records, { delta, s, sd, rd, challenge, name, beacon }] };

  const divided = (section: 'c' | 'h', report: Report): Section => {
    const parts = partsOf(keyPoints(key, section), SCALED_POINTS);
    const calls = parts.map((source) => ({ kind: 'scale', source, scalarAt: inverseAt }) as const);
    return {
      name: section,
      length: key.ranges[section].length,
      chunks: pool.stream(calls, pointWorkBytes(kernels, 'g1', 1), report),
    };
  };
  const header = {
    ...key.header,
    delta1: deltaAfter(after) ?? null,
    delta2: readG2Montgomery(viewOf(delta2), 0) ?? null,
  };
  await writeKey(pool, out, header, [
    ...(['ic', 'coefficients', 'a', 'b1', 'b2'] as const).map((section) => copiedSection(key, section)),
    divided('c', stages['C points']),
    divided('h', stages['H points']),
    sectionOf('contributions', writeContributions(after)),
  ]);
  return { ...describeTranscript(after), isFromCeremony: G2.equals(key.header.gamma2, G2.generator) };
}
