/**
 * Computes the signals of the transition circuits, under the names that they have in circuits/transition.
 *
 * The order of the calls to the `SignalSink` depends only on the circuit. One pass over the names therefore yields a
 * wire map that is valid for the values of every later pass. See witness-generator.ts.
 */
import { R } from '../../../common/core/index.ts';
import { APPEND_PUBLIC_SIGNALS, type TransitionCircuit } from './ids.ts';

export interface HashInput {
  /** Name of the Poseidon component, without `main.`. */
  readonly name: string;
  readonly left: bigint;
  readonly right: bigint;
}

export interface SignalSink {
  /** Records a signal and returns its value. `name` omits `main.`. */
  signal(value: bigint, name: string): bigint;
  /** Records independent Poseidon components and returns their outputs. */
  hash(inputs: readonly HashInput[]): bigint[];
}

/** The flattened values of each input signal. */
export type Inputs = ReadonlyMap<string, readonly bigint[]>;

export interface Evaluation {
  /** The values that the circuit requires of those public inputs that follow from the other inputs. */
  readonly derived: Readonly<Record<string, bigint>>;
  /** Whether the inputs satisfy all remaining constraints. */
  readonly isSatisfied: boolean;
}

/** Returns the number of values of each input signal. */
export function inputLengths({ type, depth, capacity: n }: TransitionCircuit): Record<string, number> {
  const roots = { oldRoot: 1, newRoot: 1 };
  if (type === 'update') return { ...roots, indices: n, newLeaves: n, oldLeaves: n, siblings: n * depth };
  return { ...roots, start: 1, count: 1, challenge: 1, evaluation: 1, leaves: n, siblings: depth - Math.log2(n) };
}

/** Passes all signals to `sink`. `inputs` must be field elements, with the lengths that `inputLengths` returns. */
export function evaluate(circuit: TransitionCircuit, inputs: Inputs, sink: SignalSink): Evaluation {
  const input = (name: string, i = 0): bigint => inputs.get(name)?.[i] ?? 0n;
  return (circuit.type === 'update' ? evaluateUpdate : evaluateAppend)(circuit, input, sink);
}

type Input = (name: string, i?: number) => bigint;
const times = <T>(length: number, create: (i: number) => T): T[] => Array.from({ length }, (_, i) => create(i));

function evaluateAppend({ depth, capacity: n }: TransitionCircuit, input: Input, sink: SignalSink) {
  const height = Math.log2(n);
  for (const name of APPEND_PUBLIC_SIGNALS) sink.signal(input(name), name);
  const start = input('start');
  const count = input('count');
  const challenge = input('challenge');
  const startBits = bits('startBits', start, depth, sink);
  bits('countBits', (count + R - 1n) % R, height, sink);
  const offset = sink.signal(start % BigInt(n), 'isOld.length');
  const end = sink.signal((offset + count) % R, 'isUsed.length');

  let isSatisfied = start < 2 ** depth && count >= 1n && offset + count <= n;
  let sum = sink.signal(0n, 'sum[0]');
  const oldLeaves: bigint[] = [];
  const leaves: bigint[] = [];
  for (let i = 0; i < n; i++) {
    const leaf = sink.signal(input('leaves', i), `leaves[${i}]`);
    const isOld = sink.signal(BigInt(i < offset), `isOld.mask[${i}]`);
    const isUsed = sink.signal(BigInt(i < end), `isUsed.mask[${i}]`);
    isSatisfied &&= isUsed === 1n || leaf === 0n;
    leaves.push(leaf);
    oldLeaves.push(sink.signal(leaf * isOld, `oldLeaves[${i}]`));
    const horner = sink.signal((sum * challenge + leaf) % R, `horner[${i}]`);
    sum = sink.signal(isUsed === isOld ? sum : horner, `sum[${i + 1}]`);
  }

  const nodes = [subtreeRoot('oldSubtree', oldLeaves, sink), subtreeRoot('newSubtree', leaves, sink)] as const;
  const siblings = times(depth - height, (level) => sink.signal(input('siblings', level), `siblings[${level}]`));
  const [oldRoot, newRoot] = replaceNode('replace', nodes, siblings, startBits.slice(height), sink);
  return { derived: { oldRoot, newRoot, evaluation: sum }, isSatisfied };
}

function evaluateUpdate({ depth, capacity }: TransitionCircuit, input: Input, sink: SignalSink) {
  for (const name of ['oldRoot', 'newRoot']) sink.signal(input(name), name);
  let isSatisfied = true;
  const derived: Record<string, bigint> = {};
  for (let i = 0; i < capacity; i++) {
    const element = (name: string): bigint => sink.signal(input(name, i), `${name}[${i}]`);
    const index = element('indices');
    const nodes = [element('oldLeaves'), element('newLeaves')] as const;
    const pathBits = bits(`indexBits[${i}]`, index, depth, sink);
    const siblings = times(depth, (level) =>
      sink.signal(input('siblings', i * depth + level), `siblings[${i}][${level}]`),
    );
    const [oldRoot, newRoot] = replaceNode(`replace[${i}]`, nodes, siblings, pathBits, sink);
    isSatisfied &&= index < 2 ** depth && (i === 0 || oldRoot === derived.newRoot);
    derived.oldRoot ??= oldRoot;
    derived.newRoot = newRoot;
  }
  return { derived, isSatisfied };
}

function bits(name: string, value: bigint, width: number, sink: SignalSink): bigint[] {
  sink.signal(value, `${name}.in`);
  return times(width, (i) => sink.signal((value >> BigInt(i)) & 1n, `${name}.bits[${i}]`));
}

function subtreeRoot(name: string, leaves: readonly bigint[], sink: SignalSink): bigint {
  const nodes = [...leaves];
  for (let first = 0, width = leaves.length / 2; width >= 1; first += width, width /= 2) {
    const level = times(width, (i) => first + i).map((i) => ({
      name: `${name}.hash[${i}]`,
      left: nodes[2 * i] as bigint,
      right: nodes[2 * i + 1] as bigint,
    }));
    for (const node of sink.hash(level)) nodes.push(sink.signal(node, `${name}.node[${nodes.length}]`));
  }
  return sink.signal(nodes.at(-1) as bigint, `${name}.root`);
}

type Pair = readonly [before: bigint, after: bigint];

function replaceNode(name: string, leaves: Pair, siblings: bigint[], pathBits: bigint[], sink: SignalSink): Pair {
  let nodes = [sink.signal(leaves[0], `${name}.oldNode`), sink.signal(leaves[1], `${name}.newNode`)];
  for (const [level, sibling] of siblings.entries()) {
    const bit = sink.signal(pathBits[level] as bigint, `${name}.pathBits[${level}]`);
    const steps = nodes.map((node, tree) => {
      const at = `[${tree}][${level}]`;
      const left = bit === 1n ? sibling : node;
      const right = bit === 1n ? node : sibling;
      sink.signal(node, `${name}.node${at}`);
      return { name: `${name}.hash${at}`, left: sink.signal(left, `${name}.left${at}`), right };
    });
    nodes = sink.hash(steps);
  }
  return [sink.signal(nodes[0] as bigint, `${name}.oldRoot`), sink.signal(nodes[1] as bigint, `${name}.newRoot`)];
}
