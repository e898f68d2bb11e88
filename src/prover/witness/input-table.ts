/**
 * Reads the positions and lengths of a circuit's inputs from the initial memory of its witness calculator.
 *
 * circom 2.0 to 2.2 place these structures after the shared RW memory, in this order, with little-endian integers:
 * - a hash table of the inputs, whose slots hold a name hash (u64), a first signal number (u32) and a length (u32)
 * - a counter of the missing input values (u32), and a flag for each input value (u32)
 * - the signal number of each wire (u32), in ascending order
 *
 * The table has 256 slots, or a larger power of two since circom 2.2. The calculator does not export that size, so this
 * module takes the first size for which all structures are consistent.
 */
import type { InputSignal } from '../types.ts';

/** Distance in bytes from the start of the shared RW memory to the hash table. */
const TABLE_OFFSET = 40;
/** Possible sizes of the padding after the hash table. circom 2.0.3 reserves 5,120 bytes instead of 4,096. */
const PADDING_BYTES = [0, 1024];
const SLOT_BYTES = 16;
const SLOT_BYTES_WITHOUT_LENGTH = 12;
const SLOTS_MIN = 256;
const SLOTS_MAX = 2 ** 20;

export interface CalculatorImage {
  readonly memory: DataView;
  readonly sharedMemoryAt: number;
  readonly wires: number;
  /** Whether each hash table slot holds the length of its input, which is the case since circom 2.0.4. */
  readonly hasLengths: boolean;
  /** Total number of input values. Undefined before circom 2.0.2, in which case `readInputTable` returns undefined. */
  readonly inputValues: number | undefined;
}

interface TableEntry {
  readonly nameHash: string;
  readonly signal: number;
  readonly length: number;
}

/** Returns the inputs of a circuit with `publics` public signals, or undefined if the memory has an unknown layout. */
export function readInputTable(image: CalculatorImage, publics: number): InputSignal[] | undefined {
  const { memory, sharedMemoryAt, wires, inputValues } = image;
  const tableAt = sharedMemoryAt + TABLE_OFFSET;
  for (let slots = SLOTS_MIN; slots <= SLOTS_MAX && tableAt + slots * SLOT_BYTES <= memory.byteLength; slots *= 2) {
    const entries = readEntries(image, tableAt, slots);
    const values = countValues(entries);
    if (values === undefined || values !== inputValues) continue;
    const flagsEnd = tableAt + slots * SLOT_BYTES + 4 + 4 * values;
    if (!PADDING_BYTES.some((padding) => isWireList(memory, flagsEnd + padding, wires, publics))) continue;
    const inputs = entries.map(({ nameHash, signal, length }) => ({ nameHash, position: signal - 1, length }));
    if (inputs.every(({ position, length }) => position >= publics || position + length <= publics)) return inputs;
  }
  return undefined;
}

/**
 * Returns the non-empty inputs in signal order, with each bus before its fields. If the slots hold no lengths, derives
 * the lengths from the signal numbers, and returns no entries if any derived length is not positive.
 */
function readEntries(
  { memory, hasLengths, inputValues = 0 }: CalculatorImage,
  tableAt: number,
  slots: number,
): TableEntry[] {
  const entries: TableEntry[] = [];
  for (let slot = 0; slot < slots; slot++) {
    const at = tableAt + slot * (hasLengths ? SLOT_BYTES : SLOT_BYTES_WITHOUT_LENGTH);
    const signal = memory.getUint32(at + 8, true);
    if (signal === 0) continue;
    const nameHash = memory.getBigUint64(at, true).toString(16).padStart(16, '0');
    entries.push({ nameHash, signal, length: hasLengths ? memory.getUint32(at + 12, true) : 0 });
  }
  entries.sort((a, b) => a.signal - b.signal || b.length - a.length);
  if (hasLengths) return entries.filter(({ length }) => length > 0);
  const end = (entries[0]?.signal ?? 0) + inputValues;
  const derived = entries.map((entry, i) => ({ ...entry, length: (entries[i + 1]?.signal ?? end) - entry.signal }));
  return derived.every(({ length }) => length > 0) ? derived : [];
}

/** Counts the signals that the sorted entries cover. Returns undefined if those signals are not consecutive. */
function countValues(entries: readonly TableEntry[]): number | undefined {
  const first = entries[0]?.signal ?? 0;
  let end = first;
  for (const { signal, length } of entries) {
    if (signal > end) return undefined;
    end = Math.max(end, signal + length);
  }
  return end - first;
}

/**
 * Returns whether `at` is the address of an ascending list of signal numbers, one per wire, that starts with 0, 1, ...,
 * `publics`. circom numbers the outputs and public inputs first, and never eliminates them.
 */
function isWireList(memory: DataView, at: number, wires: number, publics: number): boolean {
  if (at + 4 * wires > memory.byteLength) return false;
  for (let wire = 0, previous = -1; wire < wires; wire++) {
    const signal = memory.getUint32(at + 4 * wire, true);
    if (wire <= publics ? signal !== wire : signal <= previous) return false;
    previous = signal;
  }
  return true;
}
