/**
 * The `circuit` task kind: a proof for any circuit, given its input or its witness. See docs/design/circuits.md.
 *
 * A public signal is bound if the task fixes its value, either as a public input or as an expected output.
 *
 * The private input has this encoding, with big-endian integers and 32-byte field elements:
 * - the number of bound signals (u16), then each bound signal's position (u16), input flag (u8) and value
 * - for each input signal, in name order: the length of its name (u16), the name, the value count (u32) and the values
 *
 * A task with a witness has one signal, whose name is empty. Its values are the wires, little-endian as in a .wtns file.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import {
  DIGEST_HEX,
  ELEMENT_BYTES,
  fromBytesBE,
  packElements,
  parseElement,
  sha256Hex,
  toBytesBE,
  unpackElements,
  writeElement,
  ZkraftError,
} from '../common/index.ts';
import { type CircuitManifest, PUBLIC_SIGNALS_MAX } from '../prover/artifacts/types.ts';
import {
  encodeWtns,
  flattenSignals,
  proveSequentially,
  signalMismatch,
  signalNameHash,
  type Witness,
  witnessValue,
} from '../prover/internal.ts';
import type { CircuitInput, ProveOptions } from '../prover/types.ts';
import { failureRuleOf } from './faults.ts';
import { type GivenSignal, locateInputs, signalError } from './input-signals.ts';
import type { TaskContent, TaskOperations } from './operations.ts';

/** The public signals that a task binds. */
export interface Binding {
  /** A bit mask in hexadecimal. Bit i is set if public signal i is bound. */
  readonly bound: string;
  /** SHA-256 of the bound values in position order, in hexadecimal. */
  readonly digest: string;
}

export interface CircuitPayload extends Binding {
  readonly kind: 'circuit';
}

export interface CircuitDescription {
  readonly circuit_type: 'custom';
}

const BOUND_SIGNAL_BYTES = 3 + ELEMENT_BYTES;
const SIGNAL_HEADER_BYTES = 6;
/** Upper bound on the encoded size of the input signals. With the bound signals, they must fit in one message to a worker. */
export const SIGNALS_BYTES_MAX = 2_000_000;
const BOUND_MASK = new RegExp(`^(?:0|[1-9a-f][0-9a-f]{0,${PUBLIC_SIGNALS_MAX / 4 - 1}})$`);
const INPUT_NAME = /^[\w$.[\]]{1,256}$/;
const WITNESS_NAME = '';
/** Number of names and values that `encodeSignals` converts per iteration of the event loop. */
const VALUES_PER_TURN = 1_024;

/** The input signals of one task. Inputs that give the same values to the same names have the same encoding. */
export type EncodedSignals = readonly (GivenSignal & { readonly record: Buffer })[];

/** Values that the public signals must have, by position. A null entry accepts any value. */
export type ExpectedSignals = readonly (bigint | null)[];

/** Parses one entry of `ExpectedSignals` from JSON. Throws `invalid_input`, naming `field`. */
export const parseExpectedSignal = (value: unknown, field: string): bigint | null =>
  value === null ? null : parseElement(Number.isSafeInteger(value) ? String(value) : value, field);

interface BoundSignal {
  readonly position: number;
  readonly isInput: boolean;
  readonly value: Uint8Array;
}

const invalidInput = (problem: string, remedy?: string): ZkraftError =>
  new ZkraftError('invalid_input', problem, { field: 'input', remedy });

/** The first signals of the input that was encoded last, with at most `VALUES_PER_TURN` values in all. */
export type PreviousSignals = { readonly signal: EncodedSignals[number]; readonly values: bigint[] }[];

/**
 * Validates and encodes circom input JSON, yielding to the event loop regularly. Rejects with `invalid_input`.
 *
 * The inputs of a batch have the same names and many equal values, such as the upper siblings of paths. Pass the same
 * `previous` for each of them, and only the differences are encoded. The results can then share their records.
 */
export async function encodeSignals(
  input: CircuitInput,
  bytesMax = SIGNALS_BYTES_MAX,
  previous: PreviousSignals = [],
): Promise<EncodedSignals> {
  const limit = Math.min(bytesMax, SIGNALS_BYTES_MAX);
  const signals = new Map<string, EncodedSignals[number]>();
  let bytes = 0;
  let converted = 0;
  for (const { name, length, valueAt } of flattenSignals(input)) {
    const before = previous[signals.size];
    const like = before?.signal.name === name && before.signal.length === length ? before : undefined;
    if (like === undefined && !INPUT_NAME.test(name)) {
      throw invalidInput('a signal name is malformed', 'use 1 to 256 letters, digits and the characters _ $ . [ ]');
    }
    if (signals.has(name)) throw signalError(name, 'is given twice');
    const valuesAt = SIGNAL_HEADER_BYTES + name.length;
    bytes += valuesAt + length * ELEMENT_BYTES;
    if (bytes > limit) {
      throw invalidInput(
        `the signals need more than ${limit} bytes, at ${ELEMENT_BYTES} bytes per value`,
        'send fewer values, or raise server.body_limit_bytes',
      );
    }
    const values: bigint[] | undefined = converted + length < VALUES_PER_TURN ? [] : undefined;
    let signal = like?.signal ?? blankSignal(name, length);
    for (let i = 0; i < length; i++) {
      const value = valueAt(i, 'input.');
      values?.push(value);
      if (value !== like?.values[i]) {
        if (signal === like?.signal)
          signal = { name, nameHash: signal.nameHash, length, record: Buffer.from(signal.record) };
        writeElement(signal.record, valuesAt + i * ELEMENT_BYTES, value);
      }
      converted += 1;
      if (converted % VALUES_PER_TURN === 0) await nextTurn();
    }
    // Dropping the later entries keeps the limit, even if each input has its values in another signal.
    if (like === undefined && previous.length > signals.size) previous.length = signals.size;
    if (values !== undefined) previous[signals.size] = { signal, values };
    signals.set(name, signal);
    converted += 1;
    if (converted % VALUES_PER_TURN === 0) await nextTurn();
  }
  return [...signals.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
}

/** Creates a signal whose values have yet to be written. */
function blankSignal(name: string, length: number): EncodedSignals[number] {
  const record = Buffer.allocUnsafe(SIGNAL_HEADER_BYTES + name.length + length * ELEMENT_BYTES);
  record.writeUInt16BE(name.length);
  record.writeUInt32BE(length, 2 + record.write(name, 2, 'latin1'));
  return { name, nameHash: signalNameHash(name), length, record };
}

/** Reads the input signal that starts at offset `at`. Throws a RangeError if the signal is truncated. */
function readRecord(bytes: Buffer, at: number): { name: string; values: Buffer; end: number } {
  const valuesAt = at + SIGNAL_HEADER_BYTES + bytes.readUInt16BE(at);
  const end = valuesAt + bytes.readUInt32BE(valuesAt - 4) * ELEMENT_BYTES;
  if (end > bytes.length) throw new RangeError('the signal is truncated');
  return { name: bytes.toString('latin1', at + 2, valuesAt - 4), values: bytes.subarray(valuesAt, end), end };
}

/**
 * Builds the payload and input of a task for a registered circuit. Throws `invalid_input` unless `signals` give each
 * known input exactly once and `expected` has the right length. Throws `public_signals_mismatch` if a public input
 * differs from its value in `expected`. An error's `field` begins with `input` or `expected_public_signals`.
 */
export function circuitTask(
  manifest: CircuitManifest,
  signals: EncodedSignals,
  expected?: ExpectedSignals,
): TaskContent<CircuitPayload> {
  const count = manifest.publicSignals.length;
  const inputs = new Map<number, Uint8Array>();
  for (const { position, signal } of locateInputs(manifest, signals)) {
    if (position >= count) break;
    const values = signal.record.subarray(SIGNAL_HEADER_BYTES + signal.name.length);
    for (let i = 0; i < signal.length; i++) {
      inputs.set(position + i, values.subarray(i * ELEMENT_BYTES, (i + 1) * ELEMENT_BYTES));
    }
  }
  return boundTask('circuit', bindSignals(manifest, inputs, expected), signals);
}

/**
 * Builds a task that proves a witness and binds all of its public signals. Throws `wtns_invalid` if the circuit has
 * another number of wires, and checks `expected` as `circuitTask` does.
 */
export function witnessTask(
  manifest: CircuitManifest,
  witness: Witness,
  expected?: ExpectedSignals,
): TaskContent<CircuitPayload> {
  if (witness.wires !== manifest.wires) {
    const message = `the witness has ${witness.wires} wires, but this version of ${manifest.circuitId} has ${manifest.wires}`;
    const remedy = 'compute the witness with the build from which the key was generated';
    throw new ZkraftError('wtns_invalid', message, { field: 'witness', remedy });
  }
  // Wire 0 is the constant one, and the public signals follow it.
  const values = new Map(manifest.publicSignals.map((_, i) => [i, toBytesBE(witnessValue(witness, i + 1))]));
  const record = Buffer.alloc(SIGNAL_HEADER_BYTES + witness.values.length);
  record.set(witness.values, record.writeUInt32BE(witness.wires, SIGNAL_HEADER_BYTES - 4));
  return boundTask('circuit', bindSignals(manifest, values, expected), [{ record }]);
}

/** Combines the public signals that a task's private input gives, by position, with the expected ones. */
function bindSignals(
  manifest: CircuitManifest,
  inputs: ReadonlyMap<number, Uint8Array>,
  expected?: ExpectedSignals,
): BoundSignal[] {
  const count = manifest.publicSignals.length;
  if (expected !== undefined && expected.length !== count) {
    throw new ZkraftError(
      'invalid_input',
      `expected_public_signals has ${expected.length} entries, but the circuit has ${count} public signals`,
      {
        field: 'expected_public_signals',
        remedy: 'list the outputs and then the public inputs, with null for a free position',
      },
    );
  }
  const bound: BoundSignal[] = [];
  for (let position = 0; position < count; position++) {
    const given = inputs.get(position);
    const wanted = expected?.[position] ?? null;
    if (given !== undefined && wanted !== null && fromBytesBE(given) !== wanted) {
      throw signalMismatch(position, manifest.publicSignals);
    }
    const value = given ?? (wanted === null ? undefined : toBytesBE(wanted));
    if (value !== undefined) bound.push({ position, isInput: given !== undefined, value });
  }
  return bound;
}

/** Builds the payload and input of a task of any kind that uses this module's encoding. */
export function boundTask<Kind extends string>(
  kind: Kind,
  bound: readonly BoundSignal[],
  signals: readonly { readonly record: Buffer }[],
): TaskContent<Binding & { readonly kind: Kind }> {
  const header = Buffer.alloc(2 + bound.length * BOUND_SIGNAL_BYTES);
  header.writeUInt16BE(bound.length);
  for (const [i, { position, isInput, value }] of bound.entries()) {
    const at = 2 + i * BOUND_SIGNAL_BYTES;
    header.writeUInt16BE(position, at);
    header.writeUInt8(Number(isInput), at + 2);
    header.set(value, at + 3);
  }
  return {
    payload: { kind, ...bindingOf(bound) },
    input: Buffer.concat([header, ...signals.map(({ record }) => record)]),
  };
}

const bindingOf = (bound: readonly BoundSignal[]): Binding => ({
  bound: bound.reduce((mask, { position }) => mask | (1n << BigInt(position)), 0n).toString(16),
  digest: sha256Hex(...bound.map(({ value }) => value)),
});

/**
 * Splits a task's input into bound signals and input signals, without converting the values. Throws `invalid_input` if
 * the input is truncated or does not match the payload.
 */
function readTask({ payload, input }: TaskContent<Binding>) {
  const bytes = Buffer.from(input.buffer, input.byteOffset, input.byteLength);
  const bound: BoundSignal[] = [];
  const signals: ReturnType<typeof readRecord>[] = [];
  try {
    let at = 2;
    for (; bound.length < bytes.readUInt16BE(0); at += BOUND_SIGNAL_BYTES) {
      const value = bytes.subarray(at + 3, at + BOUND_SIGNAL_BYTES);
      bound.push({ position: bytes.readUInt16BE(at), isInput: bytes[at + 2] === 1, value });
    }
    while (at < bytes.length) {
      const signal = readRecord(bytes, at);
      signals.push(signal);
      at = signal.end;
    }
  } catch {
    throw invalidInput('the input of the task is truncated');
  }
  const actual = bindingOf(bound);
  if (actual.bound === payload.bound && actual.digest === payload.digest) return { bound, signals };
  throw invalidInput('the input of the task does not match its payload');
}

/** Returns whether a task has a witness in place of input signals. Reads only the length of its first signal's name. */
export function suppliesWitness({ payload, input }: TaskContent<{ readonly kind: string }>): boolean {
  const at = 2 + (256 * (input[0] ?? 0) + (input[1] ?? 0)) * BOUND_SIGNAL_BYTES;
  return payload.kind === 'circuit' && input[at] === 0 && input[at + 1] === 0;
}

/** Returns a task's input signals by name, or its witness as a .wtns file. */
function proverInput(signals: readonly ReturnType<typeof readRecord>[]): CircuitInput | Uint8Array {
  const [first] = signals;
  if (first?.name === WITNESS_NAME)
    return encodeWtns({ wires: first.values.length / ELEMENT_BYTES, values: first.values });
  return Object.fromEntries(signals.map(({ name, values }) => [name, unpackElements(values, name)]));
}

/** The operations that all kinds with this module's encoding share. */
export const bindingOperations: Omit<TaskOperations<Binding, never>, 'faultOf' | 'describe'> = {
  remainderBytes: 0,

  isPayload: (fields) =>
    Object.keys(fields).length === 3 &&
    typeof fields.bound === 'string' &&
    BOUND_MASK.test(fields.bound) &&
    typeof fields.digest === 'string' &&
    DIGEST_HEX.test(fields.digest),

  checkInput: (task) => void readTask(task),

  matchesSignals({ bound, digest }, signals, names) {
    const mask = BigInt(`0x${bound}`);
    const values = signals.filter((_, position) => ((mask >> BigInt(position)) & 1n) === 1n);
    return signals.length === names.length && sha256Hex(packElements(values)) === digest;
  },

  async *prove(tasks, { prover, circuit, signal, witnessLimits, owner, onItemStart }) {
    const parts = tasks.map(readTask);
    // The worker enforces the task's deadline through `signal`, so the prover's own timeout must not apply.
    const options = { signal, witnessLimits, owner, timeoutMs: Number.POSITIVE_INFINITY };
    const boundSignals = parts.map(({ bound }) => bound.map((each) => ({ ...each, value: fromBytesBE(each.value) })));
    const inputs = parts.map(({ signals }) => proverInput(signals));
    const proveAlone = ([i, input]: [number, CircuitInput | Uint8Array], started: ProveOptions) =>
      input instanceof Uint8Array
        ? prover.proveWitness(circuit, input, { ...started, ...options })
        : prover.prove(circuit, input, { ...started, ...options, boundSignals: boundSignals[i] ?? [] });
    // Unlike a batch item, a single proof can be split across idle threads.
    yield* inputs.length > 1 && inputs.every((input): input is CircuitInput => !(input instanceof Uint8Array))
      ? prover.proveBatch(circuit, inputs, { onItemStart, ...options, boundSignals })
      : proveSequentially(inputs.entries(), proveAlone, { onItemStart, ...options });
  },
};

export const circuitOperations: TaskOperations<CircuitPayload, CircuitDescription> = {
  ...bindingOperations,
  faultOf: (code) => failureRuleOf(code).fault,
  describe: () => ({ circuit_type: 'custom' }),
};
