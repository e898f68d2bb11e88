/** Checks the names and lengths of a task's input signals against the inputs that a circuit's manifest records. */
import { type ErrorOptions, plural, ZkraftError } from '../common/index.ts';
import type { CircuitManifest } from '../prover/artifacts/types.ts';
import { publicInputsOf, signalNameHash } from '../prover/internal.ts';
import type { InputSignal } from '../prover/types.ts';

/** A signal of a task's input, with the number of its values. */
export interface GivenSignal {
  readonly name: string;
  readonly nameHash: string;
  readonly length: number;
}

interface InputIndex {
  readonly byHash: ReadonlyMap<string, InputSignal>;
  /** The inputs in position order, without overlaps: a bus appears either as its fields or as a whole. */
  readonly listed: readonly InputSignal[];
}

/**
 * Maximum number of pairs of characters that the search for a similar name compares. The search runs on the gateway's
 * event loop, and every input of a batch can have an unknown name.
 */
const COMPARISONS_MAX = 10_000;

const indexes = new WeakMap<CircuitManifest, InputIndex>();

function indexOf(manifest: CircuitManifest): InputIndex {
  const cached = indexes.get(manifest);
  if (cached) return cached;
  const all = [...publicInputsOf(manifest), ...(manifest.privateInputs ?? [])];
  // At each position, prefer the longest name, which is that of a field if the fields of a bus have names.
  all.sort((a, b) => a.position - b.position || (b.name?.length ?? 0) - (a.name?.length ?? 0));
  let end = 0;
  const listed = all.filter(({ position, length }) => {
    if (position < end) return false;
    end = position + length;
    return true;
  });
  const index = { byHash: new Map(all.map((input) => [input.nameHash, input])), listed };
  indexes.set(manifest, index);
  return index;
}

/**
 * Returns the number of values of an input signal, such as `siblings` or `members[2].siblings`, or undefined if it is
 * unknown. The number comes from an untrusted witness calculator, and can be up to 2^32.
 */
export const inputLength = (manifest: CircuitManifest, signalName: string): number | undefined =>
  indexOf(manifest).byHash.get(signalNameHash(signalName))?.length;

/** Returns the signals of a complete input in position order, or undefined unless the manifest records all inputs. */
export const listInputs = (manifest: CircuitManifest): readonly InputSignal[] | undefined =>
  manifest.privateInputs && indexOf(manifest).listed;

/** Creates an `invalid_input` error about the signal `name` of a task's input. */
export const signalError = (name: string, problem: string, options?: ErrorOptions): ZkraftError =>
  new ZkraftError('invalid_input', `input.${name} ${problem}`, { field: `input.${name}`, ...options });

/**
 * Returns the position of each signal, in ascending order. Throws `invalid_input` unless the signals give every value
 * of the recorded inputs exactly once. If the manifest does not record the private inputs, other signals are skipped.
 */
export function locateInputs<Signal extends GivenSignal>(manifest: CircuitManifest, signals: readonly Signal[]) {
  const { byHash, listed } = indexOf(manifest);
  const located: { position: number; signal: Signal }[] = [];
  let unknown: string | undefined;
  for (const signal of signals) {
    const input = byHash.get(signal.nameHash);
    if (input === undefined) {
      // A circuit can declare an empty array, which the manifest omits.
      if (manifest.privateInputs && signal.length > 0) unknown ??= signal.name;
    } else if (input.length === signal.length) located.push({ position: input.position, signal });
    else
      throw signalError(signal.name, `has ${plural(signal.length, 'value')}; the circuit expects ${input.length}`, {
        details: { expected: input.length, given: signal.length },
      });
  }
  located.sort((a, b) => a.position - b.position);

  const missing: InputSignal[] = [];
  let next = 0;
  let end = 0;
  for (const input of listed) {
    // Extend the range of given values for as long as it has no gap.
    end = Math.max(end, input.position);
    for (let each = located[next]; each !== undefined && each.position <= end; each = located[next]) {
      const previous = located[next - 1];
      if (previous && each.position < previous.position + previous.signal.length) {
        throw signalError(
          each.signal.name,
          `is also given as ${previous.signal.name}; give either a bus or its fields`,
        );
      }
      end = Math.max(end, each.position + each.signal.length);
      next += 1;
    }
    if (end < input.position + input.length) missing.push(input);
  }

  const remedy = listed.every(({ name }) => name !== undefined)
    ? `zkraft circuits show ${manifest.circuitId} lists the inputs`
    : "compare the names with the circuit's source, or register them with --sym or --sample-input of zkraft circuits add";
  if (unknown !== undefined) {
    const nearest = nearestName(unknown, missing);
    throw signalError(unknown, 'is not an input of this circuit', {
      remedy: nearest ? `did you mean ${nearest}?` : remedy,
      details: { expected: 0 },
    });
  }
  const [first] = missing;
  if (first === undefined) return located;
  if (first.name !== undefined)
    throw signalError(first.name, 'is missing', { remedy, details: { expected: first.length, given: 0 } });
  throw new ZkraftError(
    'invalid_input',
    `a signal with ${plural(first.length, 'value')} is missing; the circuit was registered without its name, which zkraft circuits add learns from --sym or --sample-input`,
    { field: 'input' },
  );
}

/** Returns the name among the first `inputs` with the smallest edit distance to `name`, ignoring case. */
function nearestName(name: string, inputs: readonly InputSignal[]): string | undefined {
  let nearest: string | undefined;
  let nearestDistance = Number.POSITIVE_INFINITY;
  let comparisons = 0;
  for (const { name: candidate } of inputs) {
    if (candidate === undefined) continue;
    comparisons += (name.length + 1) * (candidate.length + 1);
    if (comparisons > COMPARISONS_MAX) break;
    const distance = editDistance(name.toLowerCase(), candidate.toLowerCase());
    if (distance >= nearestDistance) continue;
    nearest = candidate;
    nearestDistance = distance;
  }
  return nearest;
}

/** Computes the Levenshtein distance. */
function editDistance(a: string, b: string): number {
  let row = Array.from({ length: b.length + 1 }, (_, j) => j);
  for (const char of a) {
    let left = Number.POSITIVE_INFINITY;
    row = row.map((above, j, previous) => {
      left = Math.min(above + 1, left + 1, (previous[j - 1] ?? Number.POSITIVE_INFINITY) + Number(char !== b[j - 1]));
      return left;
    });
  }
  return row[b.length] ?? 0;
}
