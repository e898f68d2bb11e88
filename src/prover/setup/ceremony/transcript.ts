/** The list of a key's contributions, and its verification. */
import { viewOf, ZkraftError } from '../../../common/core/index.ts';
import { G1, type G1Point } from '../../bn254/index.ts';
import {
  type Beacon,
  type ContributionRecord,
  type ContributionsSection,
  g1ToMontgomery,
  readG1Montgomery,
  readG2Montgomery,
} from '../../formats/index.ts';
import type { SetupPool } from '../pool.ts';
import { ratioWorkBytes } from './calls.ts';
import { contributionHash, History, Sampler } from './challenge.ts';
import { type Report, stagesOf } from './files.ts';

export interface Contribution {
  /** A label that the contributor chose. No hash covers it, so anyone who handled the key could have changed it. */
  readonly name?: string;
  /** The 64-byte BLAKE2b hash that identifies the contribution, as snarkjs prints it. */
  readonly hash: Uint8Array;
  /** Present if the contribution has no secret, and was derived from public randomness. */
  readonly beacon?: Beacon;
}

export interface Transcript {
  /** The 64-byte BLAKE2b hash of the initial key's points. */
  readonly circuitHash: Uint8Array;
  /** Oldest first. */
  readonly contributions: readonly Contribution[];
}

export const describeTranscript = ({ circuitHash, records }: ContributionsSection): Transcript => ({
  circuitHash,
  contributions: records.map((record) => ({
    ...(record.name ? { name: record.name } : {}),
    hash: contributionHash(record),
    ...(record.beacon ? { beacon: record.beacon } : {}),
  })),
});

/** Returns delta in G1 after the first `count` contributions, or undefined if its encoding is invalid. */
export function deltaAfter({ records }: ContributionsSection, count = records.length): G1Point | undefined {
  const record = records[count - 1];
  return record ? readG1Montgomery(viewOf(record.delta), 0) : G1.generator;
}

/** Number of hashes per call, which takes about a second. */
const ITERATIONS_PER_CALL = 2 ** 20;

/** Derives the factor and the point s of a beacon's contribution. */
export async function deriveBeacon(
  pool: SetupPool,
  { hash, iterationsExp }: Beacon,
  report: Report,
): Promise<{ factor: bigint; s: G1Point }> {
  const total = 2 ** iterationsExp;
  let value = hash;
  for (let done = 0; done < total; done += ITERATIONS_PER_CALL) {
    report(done / total);
    value = await pool.run({ kind: 'iterate-hash', value, count: Math.min(total, ITERATIONS_PER_CALL) });
  }
  const sampler = new Sampler(value);
  return { factor: sampler.scalar(), s: sampler.g1() };
}

/** Throws `key_refused`. `conflict` is the file that may be at fault instead of the key. */
export function refuse(
  problem: string,
  remedy = 'get the key again from its last contributor',
  conflict?: 'r1cs' | 'ptau',
): never {
  throw new ZkraftError('key_refused', `the key does not verify: ${problem}`, {
    field: 'zkey',
    remedy,
    details: conflict && { conflict },
  });
}

/**
 * Checks that each contributor knew a factor, multiplied the previous delta by it, and did so after the earlier
 * contributions to this circuit. Rejects with `key_refused`.
 */
export async function checkTranscript(pool: SetupPool, section: ContributionsSection, report: Report): Promise<void> {
  const { circuitHash, records } = section;
  const reject = (index: number, problem: string): never =>
    refuse(`contribution ${index + 1} ${problem}`, 'continue the ceremony from the last key that verifies');
  const history = new History({ circuitHash, records: [] });
  const calls = records.map((record, i) => {
    const s = readG1Montgomery(viewOf(record.s), 0);
    const sd = readG1Montgomery(viewOf(record.sd), 0);
    const before = deltaAfter(section, i);
    const delta = deltaAfter(section, i + 1);
    const rd = readG2Montgomery(viewOf(record.rd), 0);
    return { kind: 'check-contribution', before, delta, s, sd, rd, challenge: record.challenge } as const;
  });
  const stages = stagesOf(report, { contributions: 1, beacon: 1 });
  let checked = 0;
  // Finish each contribution before the next, because damage to one also breaks the challenges of all later ones.
  for await (const problem of pool.stream(calls, ratioWorkBytes(pool.kernels), stages.contributions)) {
    const record = records[checked] as ContributionRecord;
    if (Buffer.compare(history.challengeFor(record), record.challenge) !== 0) {
      reject(checked, 'was not made for this circuit and these earlier contributions');
    }
    history.add(record);
    if (problem !== undefined) reject(checked, problem);
    checked++;
  }
  for (const [i, { beacon, s, sd }] of records.entries()) {
    if (!beacon) continue;
    const stage = `beacon of contribution ${i + 1} (2^${beacon.iterationsExp} hashes)`;
    const derived = await deriveBeacon(pool, beacon, (fraction) =>
      stages.beacon((i + fraction) / records.length, stage),
    );
    const expected = g1ToMontgomery([derived.s, G1.multiply(derived.s, derived.factor)]);
    if (!Buffer.concat([s, sd]).equals(expected)) reject(i, 'does not result from its beacon');
  }
}
