/** Recognizes the files that users pass in place of a circuit file, so that an error can name the format and the remedy. */
import type { ErrorCode } from './error-table.ts';
import { ZkraftError } from './errors.ts';

/** Maximum size of a circuit file in bytes (64 GiB). */
export const BLOB_BYTES_MAX = 2 ** 36;
/** Number of leading bytes from which a format is recognized. */
export const FILE_HEAD_BYTES = 512;

export type CircuitFileKind = 'zkey' | 'wasm' | 'r1cs' | 'ptau';

const KINDS: Readonly<Record<CircuitFileKind, { readonly signature: string; readonly code: ErrorCode }>> = {
  zkey: { signature: 'zkey', code: 'zkey_invalid' },
  wasm: { signature: '\0asm', code: 'circuit_wasm_invalid' },
  r1cs: { signature: 'r1cs', code: 'r1cs_invalid' },
  ptau: { signature: 'ptau', code: 'ptau_invalid' },
};

export const isCircuitFileKind = (field: string): field is CircuitFileKind => Object.hasOwn(KINDS, field);

const textOf = (head: Uint8Array): string => String.fromCharCode(...head.subarray(0, FILE_HEAD_BYTES));

/** Returns the kind of circuit file whose signature `head` begins with. */
export const kindOfFile = (head: Uint8Array): CircuitFileKind | undefined =>
  (Object.keys(KINDS) as CircuitFileKind[]).find((kind) => textOf(head).startsWith(KINDS[kind].signature));

const NEW_KEY =
  'zkraft supports only Groth16, so create a key with zkraft ceremony init --r1cs FILE --ptau FILE --out FILE';
const ORIGINAL_KEY = 'use the .zkey file from which it was converted, if there is one';
const WRONG_OPTION = 'check which file you pass for each option';

/** The .zkey files of other protocols. snarkjs writes the protocol at their end, but their section counts are distinctive. */
const OTHER_PROTOCOLS = [
  ['zkey\x01\0\0\0\x0e\0\0\0', `a PLONK key; ${NEW_KEY}`],
  ['zkey\x01\0\0\0\x11\0\0\0', `an FFLONK key; ${NEW_KEY}`],
] as const;

/** Formats by their first bytes, read as Latin-1. The first match applies. */
const SIGNATURES: readonly (readonly [signature: string | RegExp, description: string])[] = [
  ...OTHER_PROTOCOLS,
  ['zkey', `a proving key (.zkey); ${WRONG_OPTION}`],
  ['r1cs', `a constraint system (.r1cs); ${WRONG_OPTION}`],
  ['ptau', `a powers-of-tau file (.ptau); ${WRONG_OPTION}`],
  ['\0asm', `a WebAssembly module (.wasm); ${WRONG_OPTION}`],
  ['wtns.graph', 'a graph for circom-witnesscalc; compute the witness with that program, and prove the .wtns file'],
  ['wtns', `a witness (.wtns); ${WRONG_OPTION}`],
  [/^zky[b-k]/, "a chunk of a key in ZK Email's format; pass its path to the CLI, to addCircuit or to unpackFile"],
  ['\x1f\x8b', 'compressed with gzip; decompress it with gzip -d'],
  ['\x28\xb5\x2f\xfd', 'compressed with Zstandard; decompress it with zstd -d'],
  ['\xfd7zXZ\0', 'compressed with xz; decompress it with xz -d'],
  [/^BZh[1-9]/, 'compressed with bzip2; decompress it with bzip2 -d'],
  ['\x04\x22\x4d\x18', 'compressed with LZ4; decompress it with lz4 -d'],
  ['PK\x03\x04', 'a zip archive; extract it with unzip'],
  ['7z\xbc\xaf\x27\x1c', 'a 7-Zip archive; extract it with 7z x'],
  [/^.{257}ustar/s, 'a tar archive; extract it with tar -xf'],
  ['version https://git-lfs', 'a Git LFS pointer; fetch the file with git lfs pull'],
  [
    /^\s*<(!doctype|html|\?xml|error)/i,
    'an HTML or XML page, which a failed download leaves; check the address, and download the file again',
  ],
  [/^\s*\{\s*"/, `JSON, such as a verification key or a proving key of websnark; ${WRONG_OPTION}`],
];

/** Formats without a signature, by their usual file names. */
const NAMES: readonly (readonly [name: RegExp, description: string])[] = [
  [/\.arkzkey(\.gz|\.br)?$/, `an arkworks key (.arkzkey); ${ORIGINAL_KEY}`],
  [/\.params(\.gz|\.br)?$/, `a bellman key (.params); ${ORIGINAL_KEY}`],
  [/proving_key\.bin(\.gz|\.br)?$/, `a key of websnark or another prover; ${ORIGINAL_KEY}`],
];

/**
 * Returns the name of a known format and the remedy, as text that continues "the file is". The text never quotes the
 * file, which could hold private inputs.
 */
export function describeFormat(head: Uint8Array, path = ''): string | undefined {
  const text = textOf(head);
  const known =
    SIGNATURES.find(([start]) => (typeof start === 'string' ? text.startsWith(start) : start.test(text))) ??
    NAMES.find(([name]) => name.test(path));
  return known?.[1];
}

/** Creates the error for a file that is not of the given kind. `subject` names the file in the message. */
export function wrongFormat(kind: CircuitFileKind, subject: string, description: string | undefined): ZkraftError {
  const problem = description
    ? `is actually ${description}`
    : `does not begin with the signature of a .${kind} file; download or generate it again`;
  return new ZkraftError(KINDS[kind].code, `${subject} ${problem}`, { field: kind });
}

/** Throws the code for an invalid file of this kind, such as `zkey_invalid`, if `head` shows another format. */
export function checkFormat(kind: CircuitFileKind, head: Uint8Array): void {
  const isOtherProtocol = OTHER_PROTOCOLS.some(([signature]) => textOf(head).startsWith(signature));
  if (kindOfFile(head) !== kind || isOtherProtocol) throw wrongFormat(kind, `the ${kind} file`, describeFormat(head));
}
