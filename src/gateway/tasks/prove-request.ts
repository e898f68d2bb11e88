/** The body of `POST /tasks/prove`: its validation and its conversion to tasks for a registered circuit. */

import type { NamedPaths, ProveBody } from '../../api/submissions.ts';
import type { JsonLimits } from '../../common/http/index.ts';
import {
  canonicalHash,
  checkChecksums,
  ELEMENT_BYTES,
  type ErrorCode,
  messageOf,
  plural,
  witnessTooLarge,
  ZkraftError,
} from '../../common/index.ts';
import type { Settings } from '../../config/index.ts';
import { PUBLIC_SIGNALS_MAX } from '../../prover/artifacts/types.ts';
import { merkleCircuitDepth, parseWtns, transitionCircuit, type Witness } from '../../prover/internal.ts';
import type { CircuitInput } from '../../prover/types.ts';
import {
  circuitTask,
  type ExpectedSignals,
  encodeSignals,
  inputLength,
  type PreviousSignals,
  parseExpectedSignal,
  SIGNALS_BYTES_MAX,
  witnessTask,
} from '../../tasks/index.ts';
import type { Circuits } from '../circuits/cache.ts';
import { isItemError } from './item-checks.ts';
import { type ItemValues, PATH_ERRORS, type PathDependencies, RequestPaths } from './references.ts';
import { contentOf, type Submitter, type TaskRequest } from './submission.ts';

/** Errors that are specific to requests for registered circuits. */
export const PROVE_ERRORS: readonly ErrorCode[] = [
  'invalid_input',
  'wtns_invalid',
  'public_signals_mismatch',
  ...PATH_ERRORS,
];

/** Limits for a request body that contains circuit inputs. */
export const INPUT_JSON_LIMITS: JsonLimits = { keysMax: 2 * PUBLIC_SIGNALS_MAX, valuesMax: 200_000 };

/**
 * Returns the maximum encoded size of one task's input signals. It is 1 MiB, and grows with a raised body limit up to
 * the size that an assignment can carry.
 */
export const inputBytesMax = (settings: Pick<Settings, 'server.body_limit_bytes'>): number =>
  Math.min(SIGNALS_BYTES_MAX, Math.max(2 ** 20, Math.floor(settings['server.body_limit_bytes'] / 5)));
/** Returns the maximum number of values in one input, and so of wires in a witness. */
export const inputValuesMax = (settings: Pick<Settings, 'server.body_limit_bytes'>): number =>
  Math.floor(inputBytesMax(settings) / ELEMENT_BYTES);
/** Assumed maximum ratio of an input's JSON size to its encoded size. A 32-byte value has up to 77 decimal digits. */
export const JSON_EXPANSION = 3;
/**
 * Maximum total size of a batch's encoded signals. The encoding can be larger than the JSON body, because each encoded
 * field of a circom bus repeats the name of the bus.
 */
const BATCH_BYTES_MAX = 16 * 1024 * 1024;
/** Copies of the encoded signals that can exist at once: the records, the task's input and its ciphertext. */
export const ENCODED_COPIES = 3;

export interface ProveDependencies extends PathDependencies, Pick<Settings, 'server.body_limit_bytes'> {
  readonly circuits: Pick<Circuits, 'forTask'>;
}

/** Validates a body that matches `proveBody`. A list of inputs is a batch, even if its length is 1. */
export async function parseProveRequest(
  body: ProveBody,
  submitter: Submitter,
  deps: ProveDependencies,
): Promise<TaskRequest> {
  const { owner, admission, itemChecks } = submitter;
  // A circuit can output its input. The check precedes the replay of an idempotency key, whose response has the roots.
  if (body.paths !== undefined) submitter.requireScope('leaves');
  const { isBatch } = itemChecks;
  if ([body.input, body.inputs, body.witness].filter((given) => given !== undefined).length !== 1) {
    throw requestError('input', 'send exactly one of input (for one proof), inputs (for a batch) and witness');
  }
  if (body.witness !== undefined) return parseWitnessRequest(body.witness, body, submitter, deps);
  const inputs = body.inputs ?? [body.input as CircuitInput];
  const lists = perInput(body, 'expected_public_signals', 'list');
  const paths = await RequestPaths.parse(perInput(body, 'paths', 'object') as NamedPaths[], submitter, deps);
  const items = inputs.map((input, i): ItemValues => ({ input, expected: lists[i] }));
  const mapInputs = <To>(convert: (item: ItemValues, position: number) => Promise<To>) =>
    itemChecks.map(items, (item, position) =>
      convert(item, position).catch((thrown: unknown) => {
        throw isBatch && isItemError(thrown) ? atPosition(thrown, position) : thrown;
      }),
    );
  let bytes = 0;
  const previous: PreviousSignals = [];
  const encode = async (item: ItemValues) => {
    const signals = await encodeSignals(item.input, inputBytesMax(deps), previous);
    const expected = readExpected(item.expected);
    // References can make the expected values much larger than their part of the body.
    const itemBytes = signals.reduce((sum, { record }) => sum + record.length, (expected?.length ?? 0) * ELEMENT_BYTES);
    bytes += itemBytes;
    checkBatchBytes(bytes);
    admission.reserve(ENCODED_COPIES * itemBytes);
    return { signals, expected };
  };
  const itemHashes: Uint8Array[] = [];
  const parsed = await mapInputs(async (item, i) => {
    const { signals, expected } = await encode(paths.withPlaceholders(item, i));
    for (const name of Object.keys(item.input)) checkChecksums(item.input[name], `input.${name}`);
    checkChecksums(item.expected, 'expected_public_signals');
    itemHashes.push(canonicalHash([Buffer.concat(signals.map(({ record }) => record)), expected]));
    // An item with references is encoded again, with their values.
    return body.paths ? undefined : { signals, expected };
  });
  return {
    // The hash of an input includes its expected signals.
    parsedFields: { [isBatch ? 'inputs' : 'input']: itemHashes, expected_public_signals: undefined },
    resolve: async () => {
      const circuit = await findCircuit(owner, body, deps);
      const { manifest } = circuit;
      if (manifest.files.wasm === undefined) {
        const message = `this version of ${body.circuit_id} has no witness calculator, so it takes only witnesses`;
        const remedy = `send witness (zkraft submit --circuit ${body.circuit_id} --wtns FILE), or add the circuit again with --wasm`;
        throw requestError(isBatch ? 'inputs' : 'input', message, remedy);
      }
      await paths.read();
      let referencedValues = 0;
      const limits = {
        // An input can be rejected after its references were replaced, and `bytes` does not count that work.
        addValues(count: number): void {
          referencedValues += count;
          checkBatchBytes(referencedValues * ELEMENT_BYTES);
        },
        valuesMax: inputValuesMax(deps),
        lengthOf: (signal: string) => inputLength(manifest, signal),
      };
      bytes = 0;
      const converted = await mapInputs(async (item, i) => {
        const filled = body.paths && paths.withValues(item, i, limits);
        const { signals, expected } = parsed[i] ?? (await encode(filled as ItemValues));
        const task = circuitTask(manifest, signals, expected);
        if (filled?.unpadded) throw filled.unpadded;
        return { trees: paths.treesOf(i), ...task };
      });
      const tasks = itemChecks.requireAll(converted);
      const order = isBatch && body.paths ? await admission.parse(() => paths.provingOrder()) : undefined;
      // The group is constant, because all tasks with the same owner and circuit can share proving work.
      return { circuit, group: '', trees: paths.treesOf(), content: contentOf(tasks, isBatch, order) };
    },
    ...(body.paths && { describeTrees: (trees) => paths.describe(trees) }),
  };
}

function parseWitnessRequest(
  base64: string,
  body: ProveBody,
  { owner, admission }: Submitter,
  deps: ProveDependencies,
): TaskRequest {
  if (body.paths !== undefined) throw requestError('paths', 'a witness already has all its values, so omit paths');
  const witness = readWitness(base64, 'witness');
  if (witness.wires > inputValuesMax(deps)) throw witnessTooLarge(witness.wires, 'witness', inputValuesMax(deps));
  // The decoded file is one more copy.
  admission.reserve((ENCODED_COPIES + 1) * witness.values.length);
  const expected = readExpected(body.expected_public_signals);
  return {
    parsedFields: { witness: witness.values, expected_public_signals: expected },
    resolve: async () => {
      const circuit = await findCircuit(owner, body, deps);
      const task = witnessTask(circuit.manifest, witness, expected);
      // A separate group keeps witnesses out of the chunks of inputs, which share proving work.
      return { circuit, group: 'witness', trees: [], content: { kind: 'task', task } };
    },
  };
}

/** Decodes and checks a .wtns file in base64. Throws `wtns_invalid` for `field`. */
export function readWitness(base64: string, field: string): Witness {
  if (/[^A-Za-z0-9+/=\s]/.test(base64)) {
    throw new ZkraftError('wtns_invalid', `${field} must be the contents of a .wtns file in base64`, { field });
  }
  try {
    return parseWtns(Buffer.from(base64, 'base64'));
  } catch (cause) {
    throw new ZkraftError('wtns_invalid', messageOf(cause), { field, cause });
  }
}

async function findCircuit(owner: string, body: ProveBody, { circuits }: ProveDependencies) {
  const circuit = await circuits.forTask(owner, body.circuit_id, body.circuit_version);
  // The circuits of fixed trees have task kinds of their own, which also check the tree and the leaves.
  if ((merkleCircuitDepth(circuit.circuitId) ?? transitionCircuit(circuit.circuitId)) === undefined) return circuit;
  const message = `${body.circuit_id} takes its input from a tree`;
  const remedy = 'use POST /api/v1/tasks/merkle or /api/v1/tasks/transition';
  throw requestError('circuit_id', message, remedy);
}

/** Returns the entry of each input in a field that is a list in a batch. Returns no entries if the field is absent. */
function perInput(body: ProveBody, field: 'expected_public_signals' | 'paths', entry: string): readonly unknown[] {
  const { inputs, [field]: value } = body;
  if (value === undefined) return [];
  if (inputs === undefined) {
    if (field === 'paths' && Array.isArray(value)) throw requestError(field, 'with input, paths must be one object');
    return [value];
  }
  if (Array.isArray(value) && value.length === inputs.length) return value;
  const has = Array.isArray(value) ? `has ${plural(value.length, 'entry', 'entries')}` : 'is not a list';
  throw requestError(field, `${field} ${has} for ${plural(inputs.length, 'input')}`, `send one ${entry} per input`);
}

function checkBatchBytes(bytes: number): void {
  if (bytes <= BATCH_BYTES_MAX) return;
  throw requestError('inputs', `the encoded inputs exceed ${BATCH_BYTES_MAX} bytes`, 'split the batch');
}

/** Makes the error of one input name its position in the batch, as in `inputs[3].a` for `input.a`. */
function atPosition(error: ZkraftError, position: number): ZkraftError {
  const [isPart, list = 'inputs', rest = ''] =
    /^(?:input|(expected_public_signals))\b(.*)/.exec(error.field ?? '') ?? [];
  const field = `${list}[${position}]${rest}`;
  if (isPart) return error.withField(field);
  return new ZkraftError(error.code, `${field}: ${error.message}`, { field, quotes: error });
}

function readExpected(list: unknown): ExpectedSignals | undefined {
  const field = 'expected_public_signals';
  if (list === undefined || list === null) return undefined;
  if (!Array.isArray(list) || list.length > PUBLIC_SIGNALS_MAX) {
    throw requestError(field, `${field} must have a list of at most ${PUBLIC_SIGNALS_MAX} values for each input`);
  }
  return list.map((value, i) => parseExpectedSignal(value, `${field}[${i}]`));
}

const requestError = (field: string, message: string, remedy?: string): ZkraftError =>
  new ZkraftError('invalid_request', message, { field, remedy });
