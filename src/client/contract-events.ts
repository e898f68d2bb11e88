/** Translates the events of a contract into changes of a tree. */
import { messageOf, ZkraftError } from '../common/index.ts';
import type { Log, LogFilter } from './evm-node.ts';

/** The members of a group of a Semaphore v4 contract. The tree must be lean. */
export interface SemaphoreGroup {
  readonly preset: 'semaphore';
  readonly group: number | bigint | string;
}

/** An event that appends leaves. Each argument is given by its name, or by its position from 0. */
export interface ContractEvent {
  readonly preset?: undefined;
  /** The Solidity declaration, such as `Deposit(bytes32 indexed commitment, uint32 leafIndex, uint256 timestamp)`. */
  readonly event: string;
  /** The argument that holds the leaf, or an array of leaves. */
  readonly leafArg: string;
  /** The argument that holds the index of the event's first leaf. */
  readonly indexArg?: string | undefined;
  /** The argument that holds the root after the event. */
  readonly rootArg?: string | undefined;
  /** The index that the contract gives its first leaf. Default 0, or 1 if the first event has index 1 and a root. */
  readonly firstIndex?: number | undefined;
}

/** The change that one event describes. `index` is in the contract's numbering. */
export interface LeafEvent {
  readonly type: 'append' | 'update';
  readonly leaves: readonly bigint[];
  readonly index: bigint | undefined;
  readonly root: bigint | undefined;
}

export interface EventDecoder {
  readonly filter: LogFilter;
  /** Equal for two sources that take the same leaves from a chain. */
  readonly identity: string;
  /** Whether the events carry an index or a root, which shows where they belong in the tree. */
  readonly isChecked: boolean;
  /** For a Semaphore group, the calldata of the functions that return its administrator and its root. */
  readonly calls?: { readonly admin: string; readonly root: string };
  /** Throws if a log that matches `filter` does not have the declared arguments. */
  decode(log: Log): LeafEvent;
}

type EventCoder = { decode(topics: string[], data: string): unknown[]; topics(values: null[]): unknown[] };

/** An event without `leafArg` removes a leaf. */
type Rule = Partial<ContractEvent> & Pick<ContractEvent, 'event'> & Pick<LeafEvent, 'type'>;

const SEMAPHORE_RULES = (
  [
    ['append', 'MemberAdded', 'uint256 leaf', 'leaf'],
    ['append', 'MembersAdded', 'uint256[] leaves', 'leaves'],
    ['update', 'MemberUpdated', 'uint256 old, uint256 leaf', 'leaf'],
    ['update', 'MemberRemoved', 'uint256 old'],
  ] as const
).map(
  ([type, name, members, leafArg]): Rule => ({
    type,
    event: `${name}(uint256 indexed group, uint256 index, ${members}, uint256 root)`,
    ...(leafArg && { leafArg }),
    indexArg: 'index',
    rootArg: 'root',
  }),
);

/** Returns an error for an option, which the message also names as a flag of the command. */
export function invalidOption(field: string, problem: string): ZkraftError {
  const flag = field.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
  return new ZkraftError('invalid_request', `${field} (--${flag}) ${problem}`, { field });
}

export async function createDecoder(address: string, source: SemaphoreGroup | ContractEvent): Promise<EventDecoder> {
  if (!/^0x[0-9a-f]{40}$/i.test(address)) throw invalidOption('address', 'must be 0x and 40 hexadecimal digits');
  if (source.preset !== undefined && source.preset !== 'semaphore') throw invalidOption('preset', 'must be semaphore');
  if (source.preset && !/^(\d{1,77}|0x[0-9a-f]{1,64})$/i.test(String(source.group))) {
    throw invalidOption('group', 'must be the ID of a group, such as 0');
  }
  if (!source.preset && source.leafArg === undefined) throw invalidOption('leafArg', 'is required with an event');
  // The library takes longer to load than the rest of the SDK.
  const abi = await import('micro-eth-signer/abi.js');
  const rules = source.preset ? SEMAPHORE_RULES : [{ ...source, type: 'append' } as const];
  const decoders = new Map(rules.map((rule) => compile(rule, abi)));
  const group = source.preset && BigInt(source.group).toString(16).padStart(64, '0');
  const filter = { address: address.toLowerCase(), topics: [[...decoders.keys()], ...(group ? [[`0x${group}`]] : [])] };
  const calldata = (name: string): string => {
    const coder = abi.createContract(abi.parseAbi([`function ${name}(uint256)`]))[name];
    return `0x${Buffer.from(coder?.encodeInput(BigInt(`0x${group}`)) ?? []).toString('hex')}`;
  };
  return {
    filter,
    identity: JSON.stringify([filter, [...decoders.values()].map(({ leafPosition }) => leafPosition)]),
    isChecked: rules.every(({ indexArg, rootArg }) => (indexArg ?? rootArg) !== undefined),
    ...(group && { calls: { admin: calldata('getGroupAdmin'), root: calldata('getMerkleTreeRoot') } }),
    decode: (log) => decoders.get(log.topics[0] as string)?.decode(log) as LeafEvent,
  };
}

/** Returns the first topic of a rule's logs, and their decoder. */
function compile(rule: Rule, abi: typeof import('micro-eth-signer/abi.js')) {
  // Accept the declaration in the source code, and the form in which Etherscan shows it.
  const declaration = String(rule.event)
    .replace(/^\s*event\s|;\s*$/g, '')
    .replace(/index_topic_\d\s+(\S+)/g, '$1 indexed');
  let item: ReturnType<typeof abi.parseAbiItem>;
  try {
    item = abi.parseAbiItem(`event ${declaration}`);
    if (item.anonymous) throw new Error('an anonymous event cannot be identified');
  } catch (error) {
    const example = '"Deposit(bytes32 indexed commitment, uint32 leafIndex)"';
    throw invalidOption('event', `must be a declaration such as ${example}: ${messageOf(error)}`);
  }
  const inputs: readonly { name?: string; type: string; indexed?: boolean }[] = item.inputs ?? [];
  const [leafPosition, indexPosition, rootPosition] = (['leafArg', 'indexArg', 'rootArg'] as const).map((field) => {
    if (rule[field] === undefined) return undefined;
    const position = inputs.findIndex(({ name }, i) => rule[field] === name || rule[field] === String(i));
    const input = inputs[position];
    const names = inputs.map(({ name }, i) => name ?? i).join(', ');
    if (input === undefined) throw invalidOption(field, `must be one of the event's arguments: ${names}`);
    // The log has only the hash of an indexed array.
    const type = field === 'leafArg' && !input.indexed ? input.type.replace(/\[\d*\]$/, '') : input.type;
    if (/^(uint\d+|bytes32|address)$/.test(type)) return position;
    const arrays = field === 'leafArg' ? ', or an array of them that is not indexed' : '';
    throw invalidOption(field, `has the type ${input.type}, but must be a uint, bytes32 or address${arrays}`);
  });
  // Without names, the library takes and returns the arguments as a list.
  const unnamed = JSON.stringify({ ...item, inputs: inputs.map((input) => ({ ...input, name: '' })) });
  const coderOf = (json: string) => Object.values(abi.events([JSON.parse(json)]))[0] as EventCoder;
  const topicOf = (coder: EventCoder) => coder.topics(inputs.map(() => null))[0] as string;
  // Decode strings as bytes, because the library rejects invalid UTF-8, which any caller of a contract can supply.
  const coder = coderOf(unnamed.replaceAll('"type":"string', '"type":"bytes'));
  const topic = topicOf(coder);
  function decode({ topics, data }: Log): LeafEvent {
    const values = coder.decode([topic, ...topics.slice(1)], data);
    const at = (position: number | undefined) => (position === undefined ? undefined : toBigInt(values[position]));
    const leaves = leafPosition === undefined ? [0n] : [values[leafPosition]].flat().map(toBigInt);
    return { type: rule.type, leaves, index: at(indexPosition), root: at(rootPosition) };
  }
  return [topicOf(coderOf(unnamed)), { leafPosition, decode }] as const;
}

const toBigInt = (value: unknown): bigint =>
  BigInt(value instanceof Uint8Array ? `0x${Buffer.from(value).toString('hex')}` : (value as bigint | string));
