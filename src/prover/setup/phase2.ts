/**
 * Generates a Groth16 key from a powers-of-tau file, using snarkjs to run phase 2 (the circuit-specific part of the
 * setup) with a single contributor.
 *
 * snarkjs (GPL-3.0) blocks the event loop, cannot be aborted and leaves threads running, so it runs in a child process.
 * The secret of the phase 2 contribution is generated in that process and is never sent to the parent. snarkjs then
 * verifies the key against the r1cs and ptau files, and zkraft validates the key's points. Users of the key must still
 * trust the single contributor.
 */
import { randomBytes } from 'node:crypto';
import { type FileHandle, mkdtemp, open, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { messageOf, Q, ZkraftError } from '../../common/index.ts';
import { G1_BYTES, G2_BYTES, parseR1cs, readInteger, type VerificationKey, viewOf } from '../formats/index.ts';
import { checkProvingKey } from '../formats/proving-key.ts';
import { runInChild } from '../threads/child.ts';
import { domainSizeOf } from './qap.ts';
import type { SetupResult } from './single-party.ts';

export type Phase2Stage = 'key' | 'contribution' | 'verification';

export interface Phase2Options {
  /** If this signal is aborted, the child process is killed and the setup rejects with `cancelled`. */
  readonly signal?: AbortSignal;
  readonly onProgress?: (stage: Phase2Stage) => void;
  /** Time after which the child process is killed and the setup rejects with `prover_timeout`. Default: six hours. */
  readonly timeoutMs?: number;
}

/** Default time limit for phase 2. snarkjs can take hours to generate the key of a large circuit. */
const TIMEOUT_MS = 6 * 3_600_000;

interface Phase2Request {
  readonly r1csPath: string;
  readonly ptauPath: string;
  /** Temporary directory in which the process writes `final.zkey`. */
  readonly directory: string;
}

const FINAL_ZKEY = 'final.zkey';

/**
 * Generates a key from a .ptau file that has been prepared for phase 2. Rejects with `ptau_invalid` if the file is
 * malformed, too small, unprepared or inconsistent, and with `prover_crashed` if the child process crashes. May also reject
 * with `r1cs_invalid`, `file_not_found`, `cancelled` or `prover_timeout`.
 */
export async function phase2Setup(
  r1cs: Uint8Array,
  ptauPath: string,
  options: Phase2Options = {},
): Promise<SetupResult> {
  await checkPtau(ptauPath, domainSizeOf(parseR1cs(r1cs)));
  const directory = await mkdtemp(join(tmpdir(), 'zkraft-phase2-'));
  try {
    const r1csPath = join(directory, 'circuit.r1cs');
    await writeFile(r1csPath, r1cs);
    const { signal, onProgress, timeoutMs = TIMEOUT_MS } = options;
    const request = { r1csPath, ptauPath: resolve(ptauPath), directory };
    const verificationKey = await runInChild<typeof runPhase2>(
      { moduleUrl: import.meta.url, exportName: 'runPhase2', args: request },
      { child: 'process', activity: 'phase 2 of the setup', signal, onProgress, timeoutMs },
    );
    return { zkey: Uint8Array.from(await readFile(join(directory, FINAL_ZKEY))), verificationKey };
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}

/** Types for the snarkjs functions used here. snarkjs has no type declarations. */
interface Snarkjs {
  readonly zKey: {
    newZKey(r1cs: string, ptau: string, zkey: string, logger?: object): Promise<Uint8Array | -1>;
    contribute(from: string, to: string, name: string, entropy: string): Promise<Uint8Array>;
    verifyFromR1cs(r1cs: string, ptau: string, zkey: string, logger?: object): Promise<boolean>;
  };
}

/** Runs phase 2 inside the child process. */
export async function runPhase2(
  request: Phase2Request,
  onStage: (stage: Phase2Stage) => void,
): Promise<VerificationKey> {
  const { zKey } = (await import('snarkjs-original')) as unknown as Snarkjs;
  const { r1csPath, ptauPath, directory } = request;
  const initial = join(directory, 'initial.zkey');
  const final = join(directory, FINAL_ZKEY);
  const invalidPtau = (reason: string, cause?: unknown): ZkraftError =>
    new ZkraftError('ptau_invalid', `the .ptau file cannot be used: ${reason}`, { field: 'ptau', cause });

  onStage('key');
  const circuitHash = await zKey.newZKey(r1csPath, ptauPath, initial).catch((thrown: unknown) => {
    throw invalidPtau(`snarkjs failed with "${messageOf(thrown)}"`, thrown);
  });
  if (circuitHash === -1)
    throw invalidPtau('snarkjs rejected it for this circuit; use a file that is large enough and prepared for phase 2');

  onStage('contribution');
  await zKey.contribute(initial, final, 'zkraft', randomBytes(64).toString('hex'));

  onStage('verification');
  if (!(await zKey.verifyFromR1cs(r1csPath, ptauPath, final))) {
    throw invalidPtau(
      'the generated key does not verify, so the points in the file are inconsistent; use another .ptau file',
    );
  }
  try {
    return checkProvingKey(await readFile(final));
  } catch (thrown) {
    throw invalidPtau(`the generated key is invalid: ${ZkraftError.from(thrown).message}`, thrown);
  }
}

/**
 * Runs `snarkjs zkey verify`, which checks that a key results from the r1cs file, the ptau file and the key's recorded
 * phase 2 contributions. Rejects with `ptau_invalid` or `key_refused`. Call this function only in a child process.
 */
export async function verifyPhase2(
  paths: Readonly<Record<'zkey' | 'r1cs' | 'ptau', string>>,
  domainSize: number,
): Promise<void> {
  await checkPtau(paths.ptau, domainSize);
  const { zKey } = (await import('snarkjs-original')) as unknown as Snarkjs;
  // This default covers an invalid phase 2 contribution, for which snarkjs passes no reason to the logger.
  let reason = 'a contribution does not belong to these files';
  const error = (problem: unknown): void => {
    reason = String(problem)
      .slice(0, 200)
      .replace(/^INVALID:\s*/, '');
  };
  const logger = { error, warn: () => {}, info: () => {}, debug: () => {} };
  if (await zKey.verifyFromR1cs(paths.r1cs, paths.ptau, paths.zkey, logger).catch(error)) return;
  throw new ZkraftError(
    'key_refused',
    `snarkjs zkey verify rejected the key (${reason}): it is damaged, or was generated for another circuit or from another ptau file; use the files of the key's ceremony`,
    { field: 'zkey' },
  );
}

const SECTIONS_MAX = 32;
const CONTAINER_HEADER_BYTES = 12;
const SECTION_HEADER_BYTES = 12;
/**
 * Size in bytes of the .ptau header section, which holds:
 * - the size of a field element (4 bytes)
 * - the base field modulus (32 bytes)
 * - the base-2 logarithm of the number of powers in this file (4 bytes)
 * - the same logarithm for the original ceremony (4 bytes)
 */
const HEADER_BYTES = 4 + 32 + 4 + 4;

const rejectPtau = (reason: string): never => {
  throw new ZkraftError('ptau_invalid', `the .ptau file ${reason}`, { field: 'ptau' });
};

/**
 * Checks that a .ptau file is complete, uses BN254, is prepared for phase 2 and is large enough for the domain.
 *
 * Files can reach 288 GB, so this function reads only the headers. To detect corrupt points, users should compare the
 * file's hash with the hash that the ceremony published. Sections 2 to 6 hold the powers. Preparation adds sections 12
 * to 15, the Lagrange bases for each domain size.
 */
async function checkPtau(path: string, domainSize: number): Promise<void> {
  let file: FileHandle;
  try {
    file = await open(path, 'r');
  } catch (cause) {
    throw new ZkraftError(
      'file_not_found',
      `the .ptau file ${path} cannot be opened; check that it exists and is readable`,
      { field: 'ptau', cause },
    );
  }
  try {
    await checkPtauHeaders(file, domainSize);
  } finally {
    await file.close();
  }
}

async function checkPtauHeaders(file: FileHandle, domainSize: number): Promise<void> {
  const stat = await file.stat();
  if (!stat.isFile()) rejectPtau('is not a regular file');
  const read = async (at: number, count: number): Promise<DataView> => {
    const bytes = new Uint8Array(count);
    const { bytesRead } = await file.read(bytes, 0, count, at);
    if (bytesRead < count)
      rejectPtau(`is truncated: it ends at byte ${at + bytesRead}, within a header; download it again`);
    return viewOf(bytes);
  };

  const start = await read(0, CONTAINER_HEADER_BYTES);
  if (start.getUint32(0) !== 0x70746175) rejectPtau('has the wrong format: it does not begin with "ptau"');
  if (start.getUint32(4, true) !== 1) rejectPtau(`has version ${start.getUint32(4, true)}; only 1 is supported`);
  const count = start.getUint32(8, true);
  if (count > SECTIONS_MAX) rejectPtau(`declares ${count} sections; at most ${SECTIONS_MAX} are allowed`);
  const sections = new Map<number, { at: number; size: number }>();
  let at = CONTAINER_HEADER_BYTES;
  for (let i = 0; i < count; i++) {
    const header = await read(at, SECTION_HEADER_BYTES);
    const size = Number(header.getBigUint64(4, true));
    at += SECTION_HEADER_BYTES;
    if (size > stat.size - at) rejectPtau('is truncated; download it again');
    sections.set(header.getUint32(0, true), { at, size });
    at += size;
  }

  const first = sections.get(1);
  if (first === undefined || first.size < HEADER_BYTES)
    return rejectPtau('has no header section, or the section is too short; download the file again');
  const header = await read(first.at, HEADER_BYTES);
  if (header.getUint32(0, true) !== 32 || readInteger(header, 4) !== Q)
    rejectPtau('does not use the BN254 curve; use a file for BN254 (bn128 in snarkjs)');
  const power = header.getUint32(36, true);
  if (2 ** power < domainSize) {
    rejectPtau(`has 2^${power} powers, but this circuit needs 2^${Math.log2(domainSize)}; use a larger file`);
  }
  if (!sections.has(12)) rejectPtau('is not prepared for phase 2; run snarkjs powersoftau prepare phase2');
  for (const [id, size] of requiredSectionBytes(domainSize)) {
    if ((sections.get(id)?.size ?? 0) < size) rejectPtau(`has too few points in section ${id}; use another file`);
  }
}

/** Returns the ID and minimum size in bytes of each .ptau section that a domain of `domainSize` points needs. */
function requiredSectionBytes(domainSize: number): readonly (readonly [id: number, bytes: number])[] {
  return [
    [2, (2 * domainSize - 1) * G1_BYTES],
    [3, domainSize * G2_BYTES],
    [4, domainSize * G1_BYTES],
    [5, domainSize * G1_BYTES],
    [6, G2_BYTES],
    // Section 12 must also hold the Lagrange basis of size 2 * domainSize, from which the key's H points are taken.
    [12, (4 * domainSize - 1) * G1_BYTES],
    [13, (2 * domainSize - 1) * G2_BYTES],
    [14, (2 * domainSize - 1) * G1_BYTES],
    [15, (2 * domainSize - 1) * G1_BYTES],
  ];
}
