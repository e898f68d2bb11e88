/** Mutants that each remove one check from the verification of a ceremony. */
import type { Mutant } from './checkout.ts';

type Change = readonly [file: string, find: string, replace: string];

const [VERIFY, TRANSCRIPT, CALLS, FOLD, FILES, COMBINATIONS] = [
  'verify',
  'transcript',
  'calls',
  'fold',
  'files',
  'combinations',
].map((name) => `src/prover/setup/ceremony/${name}.ts`) as [string, string, string, string, string, string];
const RECORDS = 'src/prover/formats/contributions.ts';

const unchecked = (id: string, claim: string, ...changes: Change[]): Mutant => ({
  id: `ceremony-${id}`,
  description: `Verification does not check that ${claim}.`,
  edits: changes.map(([file, find, replace]) => ({ file, find, replace })),
});

/** Makes a condition false. */
const never = (file: string, condition: string): Change => [file, condition, 'false'];
const ALLOW_INFINITY = never(CALLS, '!a || !ax || !b || !bx');
const BEACON_POINTS = '!Buffer.concat([s, sd]).equals(expected)';

export const CEREMONY_MUTANTS: readonly Mutant[] = [
  {
    id: 'folded-points-registered',
    description: 'Registration without a ptau file does not check the folded points.',
    edits: [
      { file: 'src/prover/validation/checks.ts', find: 'checkFoldedPoints({ zkey, r1cs }, options)', replace: '0' },
    ],
  },
  unchecked('sizes', "the key has the circuit's sizes", never(VERIFY, 'sizes[0] !== sizes[1]')),
  ...['alpha1', 'beta1', 'beta2', 'gamma2'].map((name) =>
    unchecked(name, `${name} is that of the initial key`, [
      VERIFY,
      'if (isDeepStrictEqual(',
      `if (name === '${name}' || isDeepStrictEqual(`,
    ]),
  ),
  ...['beta', 'delta'].map((name) =>
    unchecked(`${name}-ratio`, `${name} is the same in both groups`, [
      VERIFY,
      `['${name}', header.${name}1, header.${name}2],`,
      '',
    ]),
  ),
  unchecked('header-points', 'the points of the header are in their groups', [
    VERIFY,
    "checkHeaderPoints(header, 'key_refused');",
    '',
  ]),
  unchecked(
    'last-delta',
    'delta is that of the last contribution',
    never(VERIFY, '!G1.equals(deltaAfter(transcript) ?? null, header.delta1)'),
  ),
  unchecked('proof-in-g2', "a contribution's point is in G2", never(CALLS, '!isInG2(rd, multiply)')),
  unchecked('proof-in-g1', "a contribution's points are on the curve", [CALLS, 'G1.isOnCurve(point)', 'point']),
  unchecked('proof-at-infinity', "a contribution's points are finite", never(CALLS, '!s || !sd'), ALLOW_INFINITY),
  unchecked(
    'challenge',
    "a contribution's challenge is the hash of its history",
    never(TRANSCRIPT, 'Buffer.compare(history.challengeFor(record), record.challenge) !== 0'),
  ),
  unchecked('knowledge', 'a contributor knew the secret', never(CALLS, '!hasFactor(s, sd)')),
  unchecked('delta-chain', 'a contribution multiplies the previous delta', never(CALLS, '!hasFactor(before, delta)')),
  unchecked('beacon-factor', 'a beacon determines the factor', [
    TRANSCRIPT,
    BEACON_POINTS,
    'Buffer.compare(s, expected.subarray(0, 64))',
  ]),
  unchecked('beacon-point', 'a beacon determines the point s', [
    TRANSCRIPT,
    BEACON_POINTS,
    'Buffer.compare(sd, expected.subarray(64))',
  ]),
  unchecked('record-type', 'a beacon has its parameters', never(RECORDS, 'type !== (hash ? 1 : 0)')),
  unchecked('record-parameters', 'all parameters are known', never(RECORDS, 'reader.remaining > 0')),
  unchecked('records-end', 'nothing follows the last contribution', [RECORDS, 'reader.end();', '']),
  unchecked(
    'circuit-hash',
    'the contributions were made for this circuit',
    never(VERIFY, '!hasLegacyHash && !isRecorded(initial.circuitHash())'),
  ),
  unchecked('sections', 'the other sections equal those of the initial key', [
    VERIFY,
    'if (Buffer.compare(part,',
    'if (false && Buffer.compare(part,',
  ]),
  unchecked('b1', 'the B1 points equal those of the initial key', [
    VERIFY,
    'if (Buffer.compare(part,',
    "if (name !== 'b1' && Buffer.compare(part,",
  ]),
  unchecked('c', 'the C points are divided by delta', never(VERIFY, '!(await isCDivided(pool, key, chunk, initial))')),
  unchecked('c-infinity', 'some C point is finite', never(VERIFY, 'original === null'), ALLOW_INFINITY),
  unchecked('weights', 'points match one by one, but only that their sums do', [
    COMBINATIONS,
    'randomFillSync(words);',
    'words.fill(1);',
  ]),
  unchecked('h', 'the H points match the powers of tau', [
    VERIFY,
    "await checkH(pool, key, initial, ptau, stages['H points']);",
    '',
  ]),
  unchecked('h-infinity', 'the H points are finite', [FILES, "section !== 'h'", 'true']),
  unchecked('b2-subgroup', 'the B2 points are in G2', [
    VERIFY,
    "await checkSubgroup(pool, key, stages['G2 subgroup']);",
    '',
  ]),
  unchecked('folded', 'the folded points match the key', [
    FOLD,
    'if (!G1.equals(actual,',
    'if (false && G1.equals(actual,',
  ]),
  unchecked(
    'folded-rows',
    'there is one folded point for each used row',
    never(FOLD, 'length !== (1 + wires + rows) * G1_BYTES'),
  ),
  unchecked('folded-delta', "the folded points are for the key's delta", never(VERIFY, 'isFolded && !key.isFolded')),
];
