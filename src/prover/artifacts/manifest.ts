/**
 * Encodes and parses circuit manifests. The SHA-256 of the encoded manifest identifies the circuit.
 *
 * The encoding is canonical JSON (sorted keys, no whitespace, UTF-8), so each manifest has exactly one digest. The
 * parser rejects missing, unknown and out-of-range fields, and any non-canonical encoding.
 */
import { BLOB_BYTES_MAX, ZkraftError } from '../../common/core/index.ts';
import { DIGEST_HEX } from '../../common/node/index.ts';
import { builtInCircuit } from '../circuits/built-in.ts';
import { signalLengths } from '../circuits/ids.ts';
import { SPARSE_DEPTHS } from '../trees/shape.ts';
import type { InputSignal } from '../types.ts';
import { signalNameHash } from '../witness/input.ts';
import type { CircuitManifest, ManifestFile } from './types.ts';
import { PRIVATE_INPUTS_MAX, PUBLIC_SIGNALS_MAX } from './types.ts';

/** Pattern of circuit IDs. An ID has at most 63 characters, so it cannot be mistaken for a 64-character digest. */
export const CIRCUIT_ID = /^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/;
export const MANIFEST_BYTES_MAX = 2 * 1024 * 1024;
/**
 * Maximum number of entries in `publicInputs`. A signal in nested circom buses is covered by one entry for each nesting
 * level.
 */
const PUBLIC_INPUTS_MAX = 4 * PUBLIC_SIGNALS_MAX;
export const SIGNAL_NAME = /^[A-Za-z_$][A-Za-z0-9_$.[\]]{0,127}$/;
const TIMESTAMP = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,3})?Z$/;

/** Throws `invalid_request` if the circuit ID is malformed. */
export function checkCircuitId(circuitId: string): void {
  if (!CIRCUIT_ID.test(circuitId)) {
    throw new ZkraftError('invalid_request', `invalid circuit ID "${circuitId.slice(0, 80)}"`, {
      field: 'circuitId',
      remedy: 'use 1 to 63 characters from [A-Za-z0-9._-], starting with a letter or digit',
    });
  }
}

/** Encodes a manifest as canonical JSON. Throws `artifact_corrupt` if a field is invalid. */
export function encodeManifest(manifest: CircuitManifest): Uint8Array {
  return new TextEncoder().encode(canonicalJson(validateManifest(manifest)));
}

/** Parses a canonical JSON manifest. Throws `artifact_corrupt` if it is invalid. */
export function parseManifest(bytes: Uint8Array): CircuitManifest {
  if (bytes.length > MANIFEST_BYTES_MAX) fail(`has ${bytes.length} bytes; at most ${MANIFEST_BYTES_MAX} are allowed`);
  let json: unknown;
  let text: string;
  try {
    text = new TextDecoder('utf-8', { fatal: true }).decode(bytes);
    json = JSON.parse(text);
  } catch (cause) {
    throw new ZkraftError('artifact_corrupt', 'the circuit manifest is not JSON', { cause });
  }
  const manifest = validateManifest(json);
  if (canonicalJson(manifest) !== text) fail('is not in canonical form');
  return manifest;
}

function fail(reason: string): never {
  throw new ZkraftError('artifact_corrupt', `the circuit manifest ${reason}`, { field: 'manifest' });
}

function canonicalJson(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(canonicalJson).join(',')}]`;
  if (typeof value !== 'object' || value === null) return JSON.stringify(value);
  const entries = Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1));
  return `{${entries.map(([key, part]) => `${JSON.stringify(key)}:${canonicalJson(part)}`).join(',')}}`;
}

const KEYS = [
  'version',
  'circuitId',
  'circuitType',
  'proofSystem',
  'curve',
  'trustedSetup',
  'setupCheck',
  'publicSignals',
  'constraints',
  'wires',
  'files',
] as const;
const OPTIONAL_KEYS = [
  'depth',
  'owner',
  'createdAt',
  'contributions',
  'ptauDigest',
  'ptauFile',
  'publicInputs',
  'privateInputs',
];

function requireFields(json: unknown, path: string, required: readonly string[], optional: readonly string[] = []) {
  if (typeof json !== 'object' || json === null || Array.isArray(json)) fail(`is invalid: ${path} must be an object`);
  const object = json as Record<string, unknown>;
  const missing = required.find((key) => !Object.hasOwn(object, key));
  if (missing) fail(`is missing ${path}.${missing}`);
  const unknown = Object.keys(object).find((key) => !required.includes(key) && !optional.includes(key));
  if (unknown) fail(`has an unknown field ${path}.${unknown.slice(0, 40)}`);
  return object;
}

function oneOf<const T extends string | number>(value: unknown, field: string, values: readonly T[]): T {
  const found = values.find((each) => each === value);
  if (found === undefined) return fail(`field ${field} must be one of ${values.join(', ')}`);
  return found;
}

function count(value: unknown, field: string, max: number): number {
  if (typeof value !== 'number' || !Number.isInteger(value) || value < 0 || value > max) {
    return fail(`field ${field} must be an integer from 0 to ${max}`);
  }
  return value;
}

function text(value: unknown, field: string, pattern: RegExp): string {
  if (typeof value !== 'string' || !pattern.test(value)) return fail(`field ${field} is malformed`);
  return value;
}

function file(json: unknown, path: string): ManifestFile {
  const object = requireFields(json, path, ['digest', 'bytes']);
  return {
    digest: text(object.digest, `${path}.digest`, DIGEST_HEX),
    bytes: count(object.bytes, `${path}.bytes`, BLOB_BYTES_MAX),
  };
}

/** Reads at most `entriesMax` inputs, which must lie among the first `signals` signals. */
function readInputs(json: unknown, field: string, entriesMax: number, signals: number): InputSignal[] {
  if (!Array.isArray(json) || json.length > entriesMax) {
    fail(`field ${field} must be an array of at most ${entriesMax} entries`);
  }
  return json.map((entry, i) => {
    const path = `${field}[${i}]`;
    const object = requireFields(entry, path, ['nameHash', 'position', 'length'], ['name', 'dimensions']);
    const { dimensions } = object;
    if (dimensions !== undefined && !Array.isArray(dimensions)) fail(`field ${path}.dimensions must be an array`);
    const position = count(object.position, `${path}.position`, signals - 1);
    return {
      nameHash: text(object.nameHash, `${path}.nameHash`, /^[0-9a-f]{16}$/),
      ...(object.name === undefined ? {} : { name: text(object.name, `${path}.name`, SIGNAL_NAME) }),
      position,
      length: count(object.length, `${path}.length`, signals - position),
      ...(dimensions && { dimensions: dimensions.map((size) => count(size, `${path}.dimensions`, signals)) }),
    };
  });
}

/** Locates a circuit's public inputs. For a built-in circuit, they follow from its ID. */
export function publicInputsOf({
  circuitId,
  publicInputs = [],
}: Pick<CircuitManifest, 'circuitId' | 'publicInputs'>): readonly InputSignal[] {
  const builtIn = builtInCircuit(circuitId);
  if (builtIn === undefined) return publicInputs;
  let end = builtIn.outputs?.length ?? 0;
  return [...signalLengths(builtIn.publicInputs ?? [])].map(([name, length]) => {
    end += length;
    return { name, nameHash: signalNameHash(name), position: end - length, length };
  });
}

/** Returns the positions of the public signals that are inputs. A task's input determines their values. */
export function publicInputPositions(manifest: Pick<CircuitManifest, 'circuitId' | 'publicInputs'>): Set<number> {
  const positions = new Set<number>();
  // Visit each position once, because an untrusted calculator can declare thousands of overlapping inputs.
  let next = 0;
  for (const { position, length } of publicInputsOf(manifest).toSorted((a, b) => a.position - b.position)) {
    for (next = Math.max(next, position); next < position + length; next++) positions.add(next);
  }
  return positions;
}

/** Validates `json` and builds a manifest from the validated fields. */
function validateManifest(json: unknown): CircuitManifest {
  const object = requireFields(json, 'manifest', KEYS, OPTIONAL_KEYS);
  const files = requireFields(object.files, 'files', ['zkey', 'vkey'], ['wasm', 'r1cs', 'wireNames']);
  const { publicSignals: signals, createdAt, owner, contributions, ptauDigest, publicInputs, privateInputs } = object;
  if (!Array.isArray(signals) || signals.length > PUBLIC_SIGNALS_MAX) {
    fail(`field publicSignals must be an array of at most ${PUBLIC_SIGNALS_MAX} names`);
  }
  const manifest: CircuitManifest = {
    version: oneOf(object.version, 'version', [1]),
    circuitId: text(object.circuitId, 'circuitId', CIRCUIT_ID),
    circuitType: text(object.circuitType, 'circuitType', CIRCUIT_ID),
    ...(object.depth === undefined ? {} : { depth: count(object.depth, 'depth', SPARSE_DEPTHS.max) }),
    proofSystem: oneOf(object.proofSystem, 'proofSystem', ['groth16']),
    curve: oneOf(object.curve, 'curve', ['bn254']),
    trustedSetup: oneOf(object.trustedSetup, 'trustedSetup', ['single-party', 'ceremony', 'unknown']),
    setupCheck: oneOf(object.setupCheck, 'setupCheck', ['made-here', 'verified', 'unverified']),
    publicSignals: (signals as unknown[]).map((name, i) => text(name, `publicSignals[${i}]`, SIGNAL_NAME)),
    constraints: count(object.constraints, 'constraints', 2 ** 28),
    wires: count(object.wires, 'wires', 2 ** 28),
    ...(createdAt === undefined ? {} : { createdAt: text(createdAt, 'createdAt', TIMESTAMP) }),
    ...(owner === undefined ? {} : { owner: text(owner, 'owner', /^.{0,128}$/) }),
    ...(contributions === undefined ? {} : { contributions: count(contributions, 'contributions', 2 ** 32) }),
    ...(ptauDigest === undefined ? {} : { ptauDigest: text(ptauDigest, 'ptauDigest', DIGEST_HEX) }),
    ...(object.ptauFile === undefined ? {} : { ptauFile: text(object.ptauFile, 'ptauFile', /^[\w.]{1,64}$/) }),
    ...(publicInputs === undefined
      ? {}
      : { publicInputs: readInputs(publicInputs, 'publicInputs', PUBLIC_INPUTS_MAX, signals.length) }),
    ...(privateInputs === undefined
      ? {}
      : { privateInputs: readInputs(privateInputs, 'privateInputs', PRIVATE_INPUTS_MAX, 2 ** 32) }),
    files: {
      ...(files.r1cs === undefined ? {} : { r1cs: file(files.r1cs, 'files.r1cs') }),
      ...(files.wasm === undefined ? {} : { wasm: file(files.wasm, 'files.wasm') }),
      zkey: file(files.zkey, 'files.zkey'),
      vkey: file(files.vkey, 'files.vkey'),
      ...(files.wireNames === undefined ? {} : { wireNames: file(files.wireNames, 'files.wireNames') }),
    },
  };
  checkBuiltIn(manifest);
  return manifest;
}

/** Checks that the manifest agrees with its circuit ID, because callers infer the type and depth from the ID. */
function checkBuiltIn({ circuitId, circuitType, depth, publicSignals, files }: CircuitManifest): void {
  const builtIn = builtInCircuit(circuitId);
  if (circuitType === 'custom') {
    if (builtIn !== undefined) fail(`uses the reserved ID ${circuitId} for a custom circuit`);
    if (depth !== undefined) fail('must not specify a depth for a custom circuit');
    if (files.wireNames !== undefined) fail('must not list wire names for a custom circuit');
    return;
  }
  if (files.wasm === undefined) fail('is missing files.wasm');
  if (builtIn?.type !== circuitType) fail(`has type ${circuitType}, which does not match its ID ${circuitId}`);
  if (builtIn.depth !== depth) fail(`has depth ${depth}, which does not match its ID ${circuitId}`);
  if (publicSignals.join() !== builtIn.publicSignals.join())
    fail(`must list the public signals ${builtIn.publicSignals.join(', ')}, in that order`);
}
