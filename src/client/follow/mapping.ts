/** Mappings, which translate the events of a contract into changes of a tree. The preset and `--event` produce one too. */
import { concatBytes, hashLeaf, messageOf, parseElement, toBytesBE, ZkraftError } from '../../common/core/index.ts';
import { bytesOfHex, type Log, type LogFilter } from './evm-node.ts';

/**
 * An element of the BN254 scalar field: a bigint, a safe integer, or a decimal or `0x` string.
 * @experimental
 */
export type MappedValue = bigint | number | string;

/**
 * One change of a tree. `{ leaf }` appends. `{ index, leaf }` appends if `index` is the tree's size, and replaces a leaf if
 * it is less. In a sparse tree, `{ key, value }` sets an entry, or deletes it if `value` is null. `root` is the contract's
 * root after the change; `{ root }` alone only compares it.
 * @experimental
 */
export type MappedChange = (
  | { readonly leaf: MappedValue; readonly index?: MappedValue }
  | { readonly key: MappedValue; readonly value: MappedValue | null }
  | { readonly root: MappedValue }
) & { readonly root?: MappedValue | undefined };

/** @experimental */
export interface MappedEvent {
  readonly name: string;
  /**
   * The arguments, by name and by position from 0. Integers are bigints. Addresses and bytes are lowercase `0x` strings,
   * and so is the hash that a log has in place of an indexed array, struct or string. A struct is an object like this one.
   */
  // biome-ignore lint/suspicious/noExplicitAny: the types follow from a declaration in a string
  readonly args: Readonly<Record<string, any>>;
}

/** @experimental */
export interface MappingTools {
  /** Returns the Poseidon hash of 1 to 16 field elements. */
  hashLeaf(values: readonly MappedValue[]): bigint;
  /** Returns Solidity's `uint256(keccak256(abi.encode(...words)))` of unsigned integers, addresses and `bytes32` values. */
  keccak256(...words: MappedValue[]): bigint;
  /** The tree's zero value, which marks a removed leaf. */
  readonly zeroValue: bigint;
}

/**
 * Describes how a contract's events change its tree.
 * @experimental
 *
 * @example
 * const mapping: Mapping = {
 *   events: ['Added(uint256 index, uint256 x, uint256 y)', 'Removed(uint256 index)'],
 *   root: { call: 'root()' },
 *   map: ({ name, args }, { hashLeaf }) => [
 *     { index: args.index, leaf: name === 'Added' ? hashLeaf([args.x, args.y]) : 0n },
 *   ],
 * };
 */
export interface Mapping {
  /** Solidity declarations. Write a struct as a list of its members, as in `Added((uint256 x, uint256 y)[] points)`. */
  readonly events: readonly string[];
  /** Values of indexed arguments, by name. The node then returns only the logs that have them. */
  readonly filter?: Readonly<Record<string, MappedValue>> | undefined;
  /** The view function that returns the contract's root, such as `rootOf(uint256)`, and its arguments. */
  readonly root?: { readonly call: string; readonly args?: readonly unknown[] | undefined } | undefined;
  /** Whether an index below the tree's size is an error, instead of a replacement. Default false. */
  readonly appendOnly?: boolean | undefined;
  /** Returns the changes of one event, in order. It must be pure, because a follower can read an event again. */
  map(event: MappedEvent, tools: MappingTools): readonly MappedChange[];
}

/** The members of a group of a Semaphore v4 contract. The tree must be lean. */
export interface SemaphoreGroup {
  readonly preset: 'semaphore';
  readonly group: number | bigint | string;
}

/** An event that appends leaves. Each argument is given by its name, or by its position from 0. */
export interface ContractEvent {
  /** The Solidity declaration, such as `Added(uint256 indexed leaf, uint32 index)`. */
  readonly event: string;
  /** The argument that holds the leaf, or an array of leaves. */
  readonly leafArg: string;
  /** The argument that holds the index of the event's first leaf. */
  readonly indexArg?: string | undefined;
  /** The argument that holds the root after the event. */
  readonly rootArg?: string | undefined;
  /** The index that the contract gives its first leaf, 0 or 1. Default 0; not needed with `rootArg`. */
  readonly firstIndex?: number | undefined;
}

/** A contract, the events that change its tree, and the source of its roots. */
export type ContractSource = (
  | {
      /** @experimental */
      readonly mapping: Mapping;
    }
  | SemaphoreGroup
  | ContractEvent
) & {
  /** The contract's address. */
  readonly address: string;
  /** A view function without arguments that returns the contract's root, such as `root()`. It replaces that of a mapping. */
  readonly rootCall?: string | undefined;
  /** Pass false to compare no roots, which a source without roots requires. The tree can then be wrong unnoticed. */
  readonly rootCheck?: boolean | undefined;
};

/** A validated change. A change of a sparse tree has `key`, and `value` unless it deletes. */
export interface Change {
  readonly leaf?: bigint | undefined;
  readonly index?: bigint | undefined;
  readonly key?: bigint | undefined;
  readonly value?: bigint | undefined;
  readonly root?: bigint | undefined;
}

export interface CompiledMapping {
  readonly filter: LogFilter;
  /** Equal for two sources that select the same tree of the same contract. */
  readonly treeIdentity: string;
  /** Equal for two sources that read the same events. */
  readonly eventsIdentity: string;
  readonly appendOnly: boolean;
  /** The calldata of the function that returns the root, unless there is none or roots are not compared. */
  readonly rootCall: string | undefined;
  /** For the preset, the calldata of the function that returns the group's administrator. */
  readonly adminCall: string | undefined;
  /** Returns the changes of a log that matches `filter`. Throws an error that says what is wrong with the log or the mapping. */
  changesOf(log: Log): Change[];
}

type Abi = typeof import('micro-eth-signer/abi.js');
type Parameter = { name?: string; type: string; indexed?: boolean; components?: readonly Parameter[] };
type EventCoder = { decode(topics: string[], data: string): unknown[]; topics(values: unknown[]): (string | null)[] };
type Reject = (problem: string) => ZkraftError;

const QUOTED_CHARS_MAX = 300;

/** Returns an error for an option, which the message also names as a flag of the command. */
export function invalidOption(field: string, problem: string, remedy?: string): ZkraftError {
  const flag = field.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
  return new ZkraftError('invalid_request', `${field} (--${flag}) ${problem}`, { field, remedy });
}

const invalidMapping: Reject = (problem) => invalidOption('mapping', problem);

/** Returns the error for a follower that has no root to compare. */
export const rootMissing = (problem: string): ZkraftError =>
  invalidOption(
    'rootCall',
    `is required, because ${problem}`,
    "name the function that returns the contract's root, here or as root in a mapping, or pass --no-root-check (rootCheck: false) to accept a tree that may be wrong",
  );

/** Validates a source. `hash` computes Poseidon for the mapping's `hashLeaf`. Throws `invalid_request`, naming the option. */
export async function compileMapping(
  source: ContractSource,
  tree: { readonly kind: string; readonly zero_value: string },
  hash: MappingTools['hashLeaf'] = hashLeaf,
): Promise<CompiledMapping> {
  if (!/^0x[0-9a-f]{40}$/i.test(source.address)) throw invalidOption('address', 'must be 0x and 40 hexadecimal digits');
  // The libraries take longer to load than the rest of the SDK.
  const abi = await import('micro-eth-signer/abi.js');
  const { keccak_256: keccak } = await import('@noble/hashes/sha3');
  const { mapping, leafPosition, group } = resolve(source, tree.kind, abi);
  checkMapping(mapping);
  const events = new Map(
    mapping.events.map((text) => compileEvent(text, abi, invalidMapping)).map((e) => [e.topic, e]),
  );
  if (events.size < mapping.events.length) throw invalidMapping('declares an event twice');
  const [selected = [], ...others] = [...events.values()].map((event) => event.select(mapping.filter ?? {}));
  if (others.some((other) => String(other) !== String(selected))) {
    throw invalidMapping('has a filter whose arguments are not at the same position in all events; filter in map');
  }
  const { rootCheck = true, rootCall } = source;
  const root = rootCall === undefined ? mapping.root : { call: rootCall };
  const rejectCall: Reject = rootCall === undefined ? invalidMapping : (problem) => invalidOption('rootCall', problem);
  const calldata = root && encodeCall(root.call, root.args ?? [], abi, rejectCall);
  const address = source.address.toLowerCase();
  const selectors = [...selected.filter((topic) => topic !== null), ...(calldata?.slice(10).match(/.{64}/g) ?? [])];
  const tools: MappingTools = {
    hashLeaf: hash,
    keccak256: (...words) => BigInt(toHex(keccak(concatBytes(words.map((word) => toWord(BigInt(word))))))),
    zeroValue: BigInt(tree.zero_value),
  };
  return {
    filter: { address, topics: [[...events.keys()], ...selected.map((topic) => (topic === null ? null : [topic]))] },
    treeIdentity: String([address, ...new Set(selectors.map((word) => word.slice(-64)).sort())]),
    eventsIdentity: String([...[...events.keys()].sort(), leafPosition]),
    appendOnly: mapping.appendOnly === true,
    rootCall: rootCheck ? calldata : undefined,
    adminCall: group === undefined ? undefined : encodeCall('getGroupAdmin(uint256)', [group], abi, invalidMapping),
    changesOf(log) {
      const { decode, signature } = events.get(log.topics[0] as string) as ReturnType<typeof compileEvent>;
      const event = decode(log);
      const result = explained(`the mapping failed on ${signature}`, () => mapping.map(event, tools));
      return explained(`the mapping returned a bad change for ${signature}`, () => {
        if (result instanceof Promise) result.catch(() => {});
        if (!Array.isArray(result)) throw new Error('map must return an array of changes, and cannot be async');
        return Array.from(result, (change, i) => parseChange(change, `changes[${i}]`, tree.kind, rootCheck));
      });
    },
  };
}

function explained<T>(context: string, compute: () => T): T {
  try {
    return compute();
  } catch (error) {
    // The message can quote a string from a log.
    throw new Error(`${context}: ${messageOf(error).slice(0, QUOTED_CHARS_MAX)}`);
  }
}

function resolve(source: ContractSource, kind: string, abi: Abi) {
  const { mapping, preset, event } = source as Partial<{ mapping: Mapping } & SemaphoreGroup & ContractEvent>;
  if ([mapping, preset, event].filter((given) => given !== undefined).length !== 1) {
    throw invalidMapping('or else preset (--preset) or event (--event) is required, and only one of them');
  }
  type Resolved = { mapping: Mapping; leafPosition?: number; group?: bigint };
  if (mapping !== undefined) return { mapping } as Resolved;
  if (kind === 'sparse') {
    const message = 'a sparse tree has entries, not leaves; follow it with --mapping, or use a fixed or lean tree';
    throw new ZkraftError('wrong_tree_kind', message, { field: 'tree' });
  }
  const build = preset === undefined ? eventMapping : semaphoreMapping;
  return build(source as ContractSource & ContractEvent & SemaphoreGroup, abi, kind) as Resolved;
}

function semaphoreMapping(source: SemaphoreGroup, _abi: Abi, kind: string) {
  if (source.preset !== 'semaphore') throw invalidOption('preset', 'must be semaphore');
  if (kind !== 'lean') {
    throw invalidOption(
      'preset',
      'semaphore needs a lean tree',
      'create one with zkraft trees create NAME --kind lean',
    );
  }
  if (!/^(\d{1,77}|0x[0-9a-f]{1,64})$/i.test(String(source.group))) {
    throw invalidOption('group', 'must be the ID of a group, such as 0');
  }
  const group = BigInt(source.group);
  const mapping: Mapping = {
    events: [
      'MemberAdded(uint256 indexed group, uint256 index, uint256 leaf, uint256 root)',
      'MembersAdded(uint256 indexed group, uint256 index, uint256[] leaves, uint256 root)',
      'MemberUpdated(uint256 indexed group, uint256 index, uint256 old, uint256 leaf, uint256 root)',
      'MemberRemoved(uint256 indexed group, uint256 index, uint256 old, uint256 root)',
    ],
    filter: { group },
    root: { call: 'getMerkleTreeRoot(uint256)', args: [group] },
    map: ({ args }) => consecutive(args.leaves ?? [args.leaf ?? 0n], args.index, args.root),
  };
  return { mapping, group };
}

function eventMapping(source: ContractSource & ContractEvent, abi: Abi) {
  const { event, firstIndex, rootCheck = true } = source;
  if (source.leafArg === undefined) throw invalidOption('leafArg', 'is required with an event');
  if (![undefined, 0, 1].includes(firstIndex)) throw invalidOption('firstIndex', 'must be 0 or 1');
  const { inputs } = compileEvent(event, abi, (problem) => invalidOption('event', problem));
  const positionOf = (field: 'leafArg' | 'indexArg' | 'rootArg'): number | undefined => {
    if (source[field] === undefined) return undefined;
    const position = inputs.findIndex(({ name }, i) => source[field] === name || source[field] === String(i));
    const input = inputs[position];
    const names = inputs.map(({ name }, i) => name ?? i).join(', ');
    if (input === undefined) throw invalidOption(field, `must be one of the event's arguments: ${names}`);
    // The log has only the hash of an indexed array.
    const type = field === 'leafArg' && !input.indexed ? input.type.replace(/\[\d*\]$/, '') : input.type;
    if (/^(uint\d+|bytes32|address)$/.test(type)) return position;
    const arrays = field === 'leafArg' ? ', or an array of them that is not indexed' : '';
    throw invalidOption(field, `has the type ${input.type}, but must be a uint, bytes32 or address${arrays}`);
  };
  const leafPosition = positionOf('leafArg') ?? 0;
  const indexAt = positionOf('indexArg');
  const rootAt = positionOf('rootArg');
  if (rootCheck && (rootAt ?? source.rootCall) === undefined) throw rootMissing('there is no rootArg (--root-arg)');
  // A root confirms the position of its leaves, wherever the contract starts to count.
  const isIndexUsed = indexAt !== undefined && !(rootCheck && rootAt !== undefined && firstIndex === undefined);
  const mapping: Mapping = {
    events: [event],
    appendOnly: true,
    map: ({ args }) =>
      consecutive(
        [args[leafPosition]].flat(),
        isIndexUsed ? BigInt(args[indexAt]) - BigInt(firstIndex ?? 0) : undefined,
        rootAt === undefined ? undefined : args[rootAt],
      ),
  };
  return { mapping, leafPosition };
}

/** Returns the changes that write `leaves` from `index`, or append them, and lead to `root`. */
const consecutive = (leaves: readonly MappedValue[], index?: bigint, root?: MappedValue): MappedChange[] =>
  leaves.map((leaf, i) => ({
    leaf,
    ...(index !== undefined && { index: index + BigInt(i) }),
    root: i === leaves.length - 1 ? root : undefined,
  }));

function checkMapping(mapping: Mapping): void {
  const { events, map, root, filter, appendOnly: _, ...rest } = Object(mapping);
  if (!Array.isArray(events) || events.length === 0 || typeof map !== 'function') {
    throw invalidMapping('must be an object with events, an array of declarations, and map, a function');
  }
  const [unknown] = Object.keys(rest);
  if (unknown) throw invalidMapping(`has the unknown field ${unknown}; use events, filter, root, appendOnly and map`);
  if (root !== undefined && !(typeof root?.call === 'string' && Array.isArray(root.args ?? []))) {
    throw invalidMapping("has a root that is not of the form { call: 'rootOf(uint256)', args: [1n] }");
  }
  if (typeof (filter ?? {}) !== 'object') throw invalidMapping('has a filter that is not of the form { group: 1n }');
}

function parseChange(given: unknown, name: string, kind: string, keepsRoot: boolean): Change {
  const { root: givenRoot, ...fields } = Object(given);
  const element = (value: unknown, field: string): bigint => {
    if (value === undefined) throw new Error(`${name}.${field} is undefined; check the names of the arguments`);
    return parseElement(Number.isSafeInteger(value) ? String(value) : value, `${name}.${field}`);
  };
  const root = givenRoot === undefined || !keepsRoot ? undefined : element(givenRoot, 'root');
  const shape = Object.keys(fields).sort().join();
  if (shape === '' && givenRoot !== undefined) return { root };
  if (kind === 'sparse') {
    if (shape !== 'key,value') throw new Error(`${name} must be { key, value }, because the tree is sparse`);
    const value = fields.value === null ? undefined : element(fields.value, 'value');
    return { key: element(fields.key, 'key'), value, root };
  }
  if (shape === 'leaf') return { leaf: element(fields.leaf, 'leaf'), root };
  if (shape !== 'index,leaf') throw new Error(`${name} must be { leaf } or { index, leaf } for a ${kind} tree`);
  return { leaf: element(fields.leaf, 'leaf'), index: element(fields.index, 'index'), root };
}

function compileEvent(text: string, abi: Abi, reject: Reject) {
  // Accept the declaration in the source code, and the forms in which Etherscan and ethers show it.
  const declaration = String(text)
    .replace(/^\s*event\s|;\s*$/g, '')
    .replace(/index_topic_\d\s+(\S+)/g, '$1 indexed')
    .replace(/([(,]\s*)tuple\s*(?=\()/g, '$1');
  let item: ReturnType<Abi['parseAbiItem']>;
  try {
    item = abi.parseAbiItem(`event ${declaration}`);
    if (item.anonymous) throw new Error('an anonymous event cannot be identified');
  } catch (error) {
    const example = '"Added(uint256 indexed leaf, uint32 index)"';
    throw reject(`needs a declaration such as ${example}, but has "${declaration}": ${messageOf(error)}`);
  }
  const name = item.name ?? '';
  const inputs = (item.inputs ?? []) as readonly Parameter[];
  // Without names, the library takes and returns arguments and structs as lists.
  const unnamed = JSON.stringify(inputs, (key, value) => (key === 'name' ? undefined : value));
  const coderOf = (json: string) => Object.values(abi.events([{ ...item, inputs: JSON.parse(json) }]))[0] as EventCoder;
  const declared = coderOf(unnamed);
  // Decode strings as bytes, because the library rejects invalid UTF-8, which any caller of a contract can supply.
  const lenient = coderOf(unnamed.replaceAll('"type":"string', '"type":"bytes'));
  const firstTopicOf = (coder: EventCoder) => coder.topics(inputs.map(() => null))[0] as string;
  const topic = firstTopicOf(declared);
  const lenientTopic = firstTopicOf(lenient);
  const toArgs = structReader(inputs);
  return {
    topic,
    /** The names of the event and of its arguments, for messages. */
    signature: `${name}(${inputs.map((input, i) => input.name ?? i).join(', ')})`,
    inputs,
    /** Returns the topics after the first that a log has if its arguments have these values. Null stands for any. */
    select(values: NonNullable<Mapping['filter']>): (string | null)[] {
      const missing = Object.keys(values).find((key) => !inputs.some((input) => input.indexed && input.name === key));
      if (missing)
        throw reject(`has a filter on ${missing}, which is not an indexed argument of ${name}; filter in map`);
      try {
        // Encode each value as the only argument of an event, because the library confuses the types after a null.
        const topicOf = ({ name: _, ...input }: Parameter, value: unknown) =>
          coderOf(JSON.stringify([input])).topics([toAbi(input, value)])[1] as string;
        const topics = inputs
          .filter(({ indexed }) => indexed)
          .map((input) => (input.name && input.name in values ? topicOf(input, values[input.name]) : null));
        return topics.slice(0, topics.findLastIndex((each) => each !== null) + 1);
      } catch (error) {
        throw reject(`has a filter whose values do not have the types that ${name} declares: ${messageOf(error)}`);
      }
    },
    decode({ topics, data }: Log): MappedEvent {
      try {
        return { name, args: toArgs(lenient.decode([lenientTopic, ...topics.slice(1)], data)) };
      } catch {
        throw new Error(`the log does not have the declared arguments of ${name}; check which of them are indexed`);
      }
    },
  };
}

/** Returns a function that converts the library's list of values to the form of `MappedEvent.args`. */
function structReader(members: readonly Parameter[]): (values: unknown) => MappedEvent['args'] {
  const readers = members.map(valueReader);
  return (values) => {
    const struct: Record<string, unknown> = {};
    for (const [i, read] of readers.entries()) {
      struct[i] = read((values as unknown[])[i]);
      struct[members[i]?.name || i] = struct[i];
    }
    return struct;
  };
}

function valueReader({ type, indexed, components = [] }: Parameter): (value: unknown) => unknown {
  const itemType = /^(.*)\[\d*\]$/.exec(type)?.[1];
  if (type === 'address' || (indexed && (itemType || /^(tuple|string|bytes)$/.test(type)))) {
    return (value) => String(value).toLowerCase();
  }
  if (itemType !== undefined) {
    const read = valueReader({ type: itemType, components });
    return (values) => (values as unknown[]).map((value) => read(value));
  }
  if (type === 'tuple') return structReader(components);
  if (type === 'string') return (value) => Buffer.from(value as Uint8Array).toString();
  if (type.startsWith('bytes')) return (value) => toHex(value as Uint8Array);
  return type === 'bool' ? (value) => value : (value) => BigInt(value as bigint);
}

/** Converts a value in the form of `MappedEvent.args` to the form that the library encodes. */
function toAbi({ type }: Parameter, value: unknown): unknown {
  if (/^u?int\d*$/.test(type)) return BigInt(value as MappedValue);
  if (type === 'bytes32' && typeof value === 'bigint') return toWord(value);
  const isBytes = /^bytes\d*$/.test(type) && /^0x([0-9a-f]{2})*$/i.test(String(value));
  return isBytes ? bytesOfHex(String(value)) : value;
}

function encodeCall(text: string, args: readonly unknown[], abi: Abi, reject: Reject): string {
  try {
    const item = abi.parseAbiItem(`function ${text.replace(/^\s*function\s|;\s*$/g, '')}`);
    const inputs = ((item.inputs ?? []) as readonly Parameter[]).map(({ name: _, ...input }) => input);
    if (inputs.length !== args.length) throw new Error('give one value in root.args of a mapping for each parameter');
    const values = inputs.map((input, i) => toAbi(input, args[i]));
    const [coder] = Object.values(abi.createContract([{ ...item, inputs }] as never));
    return toHex(
      (coder as { encodeInput(value: unknown): Uint8Array }).encodeInput(values.length > 1 ? values : values[0]),
    );
  } catch (error) {
    throw reject(`must name the root's function as in "getRoot()", but has "${text}": ${messageOf(error)}`);
  }
}

function toWord(value: bigint): Uint8Array {
  if (value !== BigInt.asUintN(256, value)) throw new Error('a word must be an unsigned integer of at most 256 bits');
  return toBytesBE(value);
}

const toHex = (bytes: Uint8Array): string => `0x${Buffer.from(bytes).toString('hex')}`;
