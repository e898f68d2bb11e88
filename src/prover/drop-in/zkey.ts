/**
 * The ceremony functions of `zKey`, with the signatures and results of snarkjs 0.7. Calls that zkraft's ceremonies do not
 * support go to the original snarkjs. See docs/guides/prove-locally.md.
 */

import { printable, R, readInteger, viewOf, ZkraftError } from '../../common/core/index.ts';
import { formatHashRows, fromHex, toHex } from '../../common/node/index.ts';
import { locateSections, NAME_CHARS_MAX, prefixReader, R1CS_FORMAT } from '../formats/index.ts';
import { openFile } from '../node/index.ts';
import {
  applyBeacon,
  type CeremonyOptions,
  type Contribution,
  contributeToKey,
  initCeremony,
  type KeyOutput,
  LEGACY_HASH_NOTE,
  type Transcript,
  type VerificationRequest,
  verifyCeremony,
} from '../setup/index.ts';
import { type Logger, toFileSource, type ZKArtifact } from './arguments.ts';
import type { Forwarded } from './forwarding.ts';
import { defineCurve, original } from './original.ts';
import { beaconPhrase, withPhrase } from './phrases.ts';
import { threadSetting } from './thread-setting.ts';

/** The result of an operation that only the original snarkjs supports. */
const UNSUPPORTED = Symbol();

/**
 * Returns a function that runs `operation`, or the function of the original snarkjs where that is needed.
 * `kinds` names the leading arguments that are files.
 */
function withFallback<Args extends unknown[]>(
  name: keyof typeof original.zKey,
  kinds: string[],
  operation: (...args: Args) => Promise<unknown>,
): Forwarded {
  return async (...args) => {
    if (args.some((arg) => arg?.type === 'bigMem')) return await original.zKey[name](...args);
    const files = Object.fromEntries(kinds.map((kind, i) => [kind, args[i]]));
    const result = await operation(...(args as Args)).catch((error: ZkraftError) =>
      ['zkey_curve_unsupported', 'circuit_too_large'].includes(error.code)
        ? UNSUPPORTED
        : Promise.reject(withPhrase(error, files)),
    );
    defineCurve();
    return result === UNSUPPORTED ? await original.zKey[name](...args) : result;
  };
}

/** Returns whether the header of an .r1cs file, which starts with a 4-byte size and the prime, is not that of BN254. */
function hasOtherField(r1cs: ZKArtifact): boolean {
  const file = openFile(toFileSource(r1cs), 'r1cs');
  const header = prefixReader(file, locateSections(file, R1CS_FORMAT), 1, R1CS_FORMAT);
  return readInteger(viewOf(header.take(36)), 4) !== R;
}

function toOutput(file: ZKArtifact): KeyOutput {
  const target = file as { type?: string; data?: Uint8Array };
  if (target?.type === 'mem') {
    return async (chunks) => {
      const parts: Uint8Array[] = [];
      for await (const chunk of chunks) parts.push(new Uint8Array(chunk));
      target.data = new Uint8Array(Buffer.concat(parts));
    };
  }
  const path = toFileSource(file);
  if (typeof path === 'string') return { replace: path };
  throw new ZkraftError('file_invalid', "the new key must be a path or { type: 'mem' }", { field: 'zkey' });
}

const optionsFor = (logger?: Logger | null): CeremonyOptions => ({
  ...threadSetting(),
  onProgress: (stage, fraction) => logger?.debug?.(`${stage}: ${Math.floor(fraction * 100)}%`),
});

const toName = (name?: string | null): string | undefined => (name ? name.slice(0, NAME_CHARS_MAX) : undefined);

const logHash = (logger: Logger | null | undefined, title: string, hash: Uint8Array): void =>
  logger?.info?.([printable(title), ...formatHashRows(hash)].join('\n\t\t'));

/** Logs and returns the hash of the last contribution. */
function reportContribution({ contributions }: Transcript, logger?: Logger | null): Uint8Array {
  const { hash } = contributions.at(-1) as Contribution;
  logHash(logger, 'Contribution Hash: ', hash);
  return new Uint8Array(hash);
}

/** Writes the initial key. Resolves to the circuit hash, or to -1 if the ptau file does not suit the circuit. */
export const newZKey = withFallback(
  'newZKey',
  ['r1cs', 'ptau', 'out'],
  async (r1cs: ZKArtifact, ptau: ZKArtifact, out: ZKArtifact, logger?: Logger | null) => {
    if (hasOtherField(r1cs)) return UNSUPPORTED;
    try {
      const files = { r1cs: toFileSource(r1cs), ptau: toFileSource(ptau), out: toOutput(out) };
      const { circuitHash } = await initCeremony(files, optionsFor(logger));
      logHash(logger, 'Circuit hash: ', circuitHash);
      return new Uint8Array(circuitHash);
    } catch (error) {
      // Any other fault rejects, because callers often ignore the -1.
      if (!(error instanceof ZkraftError && error.code === 'ptau_unsuitable')) throw error;
      logger?.error?.(withPhrase(error).message);
      return -1;
    }
  },
);

/** Adds a secret contribution, and resolves to its hash. `entropy` is optional, and supplements the system's. */
export const contribute = withFallback(
  'contribute',
  ['zkey', 'out'],
  async (zkey: ZKArtifact, out: ZKArtifact, name?: string | null, entropy?: unknown, logger?: Logger | null) => {
    const transcript = await contributeToKey(
      { zkey: toFileSource(zkey), out: toOutput(out), name: toName(name), entropy: String(entropy ?? '') },
      optionsFor(logger),
    );
    logHash(logger, 'Circuit Hash: ', transcript.circuitHash);
    return reportContribution(transcript, logger);
  },
);

/** Applies a beacon. Resolves to the contribution's hash, or to false if `hex` or `exponent` is invalid. */
export const beacon = withFallback(
  'beacon',
  ['zkey', 'out'],
  async (zkey: ZKArtifact, out: ZKArtifact, name: string | null, hex: string, exponent: unknown, logger?: Logger) => {
    // The empty hash that replaces malformed text is rejected below.
    const hash = fromHex(/^([\da-f]{2})+$/i.test(hex) ? hex : '');
    const iterationsExp = Number.parseInt(String(exponent), 10);
    try {
      const request = { zkey: toFileSource(zkey), out: toOutput(out), name: toName(name), hash, iterationsExp };
      return reportContribution(await applyBeacon(request, optionsFor(logger)), logger);
    } catch (error) {
      if (!(error instanceof ZkraftError && error.code === 'invalid_input')) throw error;
      const reason = hash.length > 0 ? error.message : 'write the hash as pairs of hexadecimal digits, without 0x';
      logger?.error?.(`${beaconPhrase(error, hash.length)}\n${reason}`);
      return false;
    }
  },
);

/** Returns whether a key verifies. Logs its contributions, newest first, or the reason for its rejection. */
async function verify(files: VerificationRequest, logger?: Logger | null): Promise<boolean> {
  try {
    const { circuitHash, contributions, hasLegacyHash } = await verifyCeremony(files, optionsFor(logger));
    const separator = '-'.repeat(25);
    // snarkjs logs this when it recomputes the initial key.
    if ('r1cs' in files) logHash(logger, 'Circuit hash: ', circuitHash);
    logHash(logger, 'Circuit Hash: ', circuitHash);
    for (const [i, { name = '', hash, beacon }] of [...contributions.entries()].reverse()) {
      logger?.info?.(separator);
      logHash(logger, `contribution #${i + 1} ${name}:`, hash);
      if (beacon === undefined) continue;
      logger?.info?.(`Beacon generator: ${toHex(beacon.hash)}`);
      logger?.info?.(`Beacon iterations Exp: ${beacon.iterationsExp}`);
    }
    logger?.info?.(separator);
    if (hasLegacyHash) logger?.info?.(LEGACY_HASH_NOTE);
    logger?.info?.('ZKey Ok!');
    return true;
  } catch (error) {
    if (!(error instanceof ZkraftError && ['key_refused', 'zkey_invalid'].includes(error.code))) throw error;
    logger?.error?.(`INVALID:  ${withPhrase(error, files).message}`);
    return false;
  }
}

/** Resolves to whether a key descends from a circuit and a ptau file. */
export const verifyFromR1cs = withFallback(
  'verifyFromR1cs',
  ['r1cs', 'ptau', 'zkey'],
  async (r1cs: ZKArtifact, ptau: ZKArtifact, zkey: ZKArtifact, logger?: Logger | null) =>
    hasOtherField(r1cs)
      ? UNSUPPORTED
      : await verify({ r1cs: toFileSource(r1cs), ptau: toFileSource(ptau), zkey: toFileSource(zkey) }, logger),
);

/** Resolves to whether a key descends from an initial key. Folded points cannot be checked without the circuit. */
export const verifyFromInit = withFallback(
  'verifyFromInit',
  ['initial', 'ptau', 'zkey'],
  async (initial: ZKArtifact, ptau: ZKArtifact, zkey: ZKArtifact, logger?: Logger | null) =>
    await verify({ initial: toFileSource(initial), ptau: toFileSource(ptau), zkey: toFileSource(zkey) }, logger),
);
