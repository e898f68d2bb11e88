/** Verifies that a key results from an r1cs file, a ptau file and the contributions that it records. */

import { isDeepStrictEqual } from 'node:util';
import { requireObject, ZkraftError } from '../../../common/core/index.ts';
import { G1, type G1Point, G2 } from '../../bn254/index.ts';
import {
  checkHeaderPoints,
  type FileSource,
  type PtauFile,
  readContributions,
  readRange,
  sharedCopy,
  ZKEY_FORMAT,
  ZKEY_SECTION_IDS,
  type ZkeyFile,
} from '../../formats/index.ts';
import { partsOf, pointsIn, pointWorkBytes } from '../math/index.ts';
import { SetupPool } from '../pool.ts';
import { type Ratios, ratioWorkBytes } from './calls.ts';
import { combine, combineMonomials, MSM_POINTS_MAX, randomWeights } from './combinations.ts';
import {
  type CeremonyOptions,
  copiedSection,
  keyPoints,
  openCircuit,
  openKey,
  openPowers,
  ptauPoints,
  type Report,
  reportTo,
  type Section,
  sectionOf,
  stagesOf,
} from './files.ts';
import { checkFolded } from './fold.ts';
import { InitialKey } from './initial-key.ts';
import { checkTranscript, deltaAfter, describeTranscript, refuse, type Transcript } from './transcript.ts';

export type VerificationRequest = { readonly zkey: FileSource; readonly ptau: FileSource } & (
  | { readonly r1cs: FileSource }
  | {
      /** The ceremony's initial key, which the caller trusts. Folded points cannot be checked against it, and are ignored. */
      readonly initial: FileSource;
    }
);

type Reference = Pick<InitialKey, 'header' | 'sections' | 'circuitHash' | 'legacyHash'>;

/** What to tell the user about a key with `hasLegacyHash`. */
export const LEGACY_HASH_NOTE =
  'This ceremony began with snarkjs before 0.7, and only those versions of snarkjs, such as 0.6.11, can confirm it. Later versions compute another circuit hash.';

const OTHER_CIRCUIT =
  'use the r1cs file of the ceremony, compiled with the same circom version, --prime bn128 and the same one of --O0, --O1 and --O2';
const OTHER_PTAU = 'use the ptau file from which the ceremony started';

/**
 * Makes every check of `snarkjs zkey verify`. With an r1cs file, also checks that every point is on its curve and in its subgroup, and that
 * folded points match the rest of the key. Resolves with the key's contributions, and with whether it checked folded points.
 *
 * A ceremony that began with snarkjs before 0.7 verifies too, although later versions of snarkjs reject it: its circuit hash
 * encodes the point at infinity differently. `hasLegacyHash` is then true. It is always false with `initial`, whose hash is trusted.
 *
 * A key without a secret contribution verifies, although anyone can forge proofs for it. The function does not verify
 * the ptau file.
 *
 * Rejects with `key_refused` if the key does not verify. Malformed files give `zkey_invalid`, `r1cs_invalid` or
 * `ptau_invalid`. Also rejects with `ptau_unsuitable`, `circuit_too_large`, `file_not_found`, `file_invalid` or
 * `cancelled`.
 *
 * @example
 * const { contributions } = await verifyCeremony({ zkey: 'final.zkey', r1cs: 'circuit.r1cs', ptau: 'pot.ptau' });
 * console.log(contributions.length); // 2
 */
export async function verifyCeremony(
  request: VerificationRequest,
  options: CeremonyOptions = {},
): Promise<Transcript & { readonly isFolded: boolean; readonly hasLegacyHash: boolean }> {
  requireObject(request, 'request', '{ zkey, r1cs, ptau }');
  if (!('r1cs' in request || 'initial' in request)) {
    throw new ZkraftError('file_invalid', 'r1cs is missing', { field: 'r1cs', remedy: "pass the circuit's r1cs file" });
  }
  await using pool = await SetupPool.create(options);
  const key = openKey(request.zkey);
  const { header } = key;
  const isFolded = 'r1cs' in request && key.ranges.folded !== undefined;
  const transcript = readContributions(key);
  const stages = stagesOf(reportTo(options), {
    contributions: 1,
    sections: 10,
    'H points': 4,
    'G2 subgroup': 2,
    'folded points': isFolded ? 5 : 0,
  });
  const origin = 'r1cs' in request ? openCircuit(request.r1cs) : openKey(request.initial, 'initial');
  const sizes = [header, 'header' in origin ? origin.header : origin].map(
    ({ wires, publics, domainSize }) => `${wires} wires, ${publics} public signals and a domain of ${domainSize} rows`,
  );
  if (sizes[0] !== sizes[1]) refuse(`it has ${sizes[0]}, but the circuit has ${sizes[1]}`, OTHER_CIRCUIT, 'r1cs');
  if (isFolded && !key.isFolded)
    refuse('its folded points belong to another delta', 'verify the key from before it was folded');
  const ptau = openPowers(request.ptau, header.domainSize);
  const initial =
    'header' in origin
      ? storedKey(origin)
      : new InitialKey(pool, origin, ptau, stages.sections, { withLegacyHash: true });

  checkHeaderPoints(header, 'key_refused');
  for (const name of ['alpha1', 'beta1', 'beta2', 'gamma2'] as const) {
    if (isDeepStrictEqual(header[name], initial.header[name])) continue;
    refuse(
      `its point ${name} differs from that of the initial key`,
      `${OTHER_PTAU} (a development key has no ceremony)`,
      'ptau',
    );
  }
  await checkTranscript(pool, transcript, stages.contributions);
  if (!G1.equals(deltaAfter(transcript) ?? null, header.delta1))
    refuse('its delta does not result from its contributions');
  for (const [name, g1, g2] of [
    ['delta', header.delta1, header.delta2],
    ['beta', header.beta1, header.beta2],
  ] as const) {
    if (!(await haveSameRatio(pool, { g1: [G1.generator, g1], g2: [G2.generator, g2] })))
      refuse(`its point ${name}2 does not match ${name}1`);
  }

  for (const section of initial.sections) await checkSection(pool, key, section, initial);
  const isRecorded = (hash?: Uint8Array): boolean =>
    hash !== undefined && Buffer.compare(transcript.circuitHash, hash) === 0;
  const hasLegacyHash = isRecorded(initial.legacyHash());
  if (!hasLegacyHash && !isRecorded(initial.circuitHash())) {
    refuse(
      'its circuit hash differs from that of these files',
      `${OTHER_PTAU}; another size of the same powers can give another hash`,
      'ptau',
    );
  }
  await checkH(pool, key, initial, ptau, stages['H points']);
  await checkSubgroup(pool, key, stages['G2 subgroup']);
  if (isFolded && !('header' in origin)) await checkFolded(pool, key, origin, stages['folded points']);
  return { ...describeTranscript(transcript), isFolded, hasLegacyHash };
}

function storedKey(key: ZkeyFile): Reference {
  const copied = (['coefficients', 'ic', 'a', 'b1', 'b2'] as const).map((name) => copiedSection(key, name));
  const sections = [...copied, sectionOf('c', sharedCopy(readRange(key.file, key.ranges.c)))];
  return {
    header: key.header,
    sections,
    circuitHash: () => readContributions(key).circuitHash,
    legacyHash: () => undefined,
  };
}

const haveSameRatio = (pool: SetupPool, ratios: Ratios): Promise<boolean> =>
  pool.run({ kind: 'same-ratio', ...ratios }, ratioWorkBytes(pool.kernels));

/** Returns whether `divided` is `original` divided by the product of the contributions' factors. */
const isDivided = (
  pool: SetupPool,
  key: ZkeyFile,
  initial: Reference,
  original: G1Point,
  divided: G1Point,
): Promise<boolean> => haveSameRatio(pool, { g1: [divided, original], g2: [initial.header.delta2, key.header.delta2] });

/** Consumes a section of the initial key, and compares the key's section with it unless a separate check covers that. */
async function checkSection(
  pool: SetupPool,
  key: ZkeyFile,
  { name, length, chunks }: Section,
  initial: Reference,
): Promise<void> {
  const range = key.ranges[name] ?? { offset: 0, length: 0 };
  const differs = (): never =>
    refuse(
      `its ${ZKEY_FORMAT.sections[ZKEY_SECTION_IDS[name]]} do not match the circuit, so it is damaged or belongs to another circuit`,
      OTHER_CIRCUIT,
      'r1cs',
    );
  let done = 0;
  for await (const chunk of chunks) {
    if (name === 'h' || name === 'contributions') continue;
    if (range.length !== length) differs();
    if (name === 'c') {
      if (!(await isCDivided(pool, key, chunk, initial))) differs();
      continue;
    }
    for (let at = 0; at < chunk.length; at += 2 ** 22) {
      const part = chunk.subarray(at, at + 2 ** 22);
      if (Buffer.compare(part, readRange(key.file, { offset: range.offset + done + at, length: part.length })) !== 0)
        differs();
    }
    done += chunk.length;
  }
}

async function isCDivided(pool: SetupPool, key: ZkeyFile, initialC: Uint8Array, initial: Reference): Promise<boolean> {
  const source = keyPoints(key, 'c');
  if (source.to === 0) return true;
  const weights = randomWeights(source.to);
  const original = await combine(pool, { source: pointsIn(initialC) }, weights);
  if (original === null)
    refuse('no constraint uses a private wire, and snarkjs can reject such keys', 'remove the unused signals');
  return await isDivided(pool, key, initial, original, await combine(pool, { source }, weights));
}

/**
 * Checks H against the powers of tau, in the monomial basis. The quotient has degree n - 2, so no proof depends on the
 * last monomial. Its value varies between ptau files and contribution tools, and is not checked.
 */
async function checkH(
  pool: SetupPool,
  key: ZkeyFile,
  initial: Reference,
  ptau: PtauFile,
  report: Report,
): Promise<void> {
  const n = key.header.domainSize;
  const weights = randomWeights(n - 1, n);
  const terms = { source: ptauPoints(ptau, 'tauG1', n, n - 1), minus: ptauPoints(ptau, 'tauG1', 0, n - 1) };
  const original = await combine(pool, terms, weights, (fraction) => report(fraction / 2));
  const divided = await combineMonomials(pool, key, weights, (fraction) => report((1 + fraction) / 2));
  if (!(await isDivided(pool, key, initial, original, divided))) refuse('its H points do not match the powers of tau');
}

/** B2 equals sums of the ptau file's points, which are on the twisted curve but could be outside the subgroup. */
async function checkSubgroup(pool: SetupPool, key: ZkeyFile, report: Report): Promise<void> {
  const size = Math.min(MSM_POINTS_MAX, Math.max(MSM_POINTS_MAX / 4, Math.ceil(key.header.wires / pool.concurrency)));
  const calls = partsOf(keyPoints(key, 'b2'), size).map((source) => ({ kind: 'check-subgroup', source }) as const);
  if ((await pool.all(calls, pointWorkBytes(pool.kernels, 'g2', size), report)).includes(false)) {
    refuse(
      'its B2 points are not all in the subgroup of order r, so the ptau file is damaged',
      'start again from a public ptau file',
      'ptau',
    );
  }
}
