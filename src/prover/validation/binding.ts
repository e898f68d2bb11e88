/**
 * Determines a circuit's inputs and which public signals are among them, so that an input can be checked at submission
 * and a proof against its task. Also names the signals where possible.
 *
 * Positions and lengths come from the witness calculator. A name is accepted for an input only if it has the hash that
 * the calculator holds. Nothing records the names of the outputs, so only their number can be checked.
 */
import { ZkraftError } from '../../common/core/index.ts';
import { SIGNAL_NAME } from '../artifacts/manifest.ts';
import { PRIVATE_INPUTS_MAX } from '../artifacts/types.ts';
import type { CircuitInput, InputSignal } from '../types.ts';
import type { WitnessCalculator } from '../witness/index.ts';
import { readSignals, signalNameHash } from '../witness/input.ts';

export interface Binding {
  readonly publicInputs: readonly InputSignal[];
  readonly privateInputs?: readonly InputSignal[];
  readonly publicSignals: readonly string[];
}

/** What the owner of a circuit says about its signals. */
export interface SignalNames {
  /** Names of all public inputs, in any order. Required only if the calculator's input table cannot be read. */
  readonly publicInputNames?: readonly string[] | undefined;
  /** The first signals of the main component in circom's order, each with its dimensions: `out`, `grid[2][3]`. */
  readonly declarations?: readonly string[] | undefined;
  /** Confidential input that the calculator accepts. Validation proves it to measure the cost. */
  readonly sampleInput?: CircuitInput | undefined;
}

type NamedSignal = InputSignal & { readonly name: string };

const listError = (problem: string): ZkraftError =>
  new ZkraftError('invalid_request', `public_inputs ${problem}`, {
    field: 'public_inputs',
    remedy: `pass the names in the circuit's "component main {public [...]}" with --public-inputs`,
  });

const notPublic = (name: string): ZkraftError =>
  listError(`lists ${JSON.stringify(name.slice(0, 128))}, which is not a public input of the circuit`);

/**
 * Describes the signals of a circuit with `publics` public signals. Throws `invalid_request` if `publicInputNames` or
 * `declarations` contradict the calculator, or if `publicInputNames` is omitted and the input table cannot be read.
 */
export function deriveBinding(calculator: WitnessCalculator, publics: number, given: SignalNames = {}): Binding {
  const { publicInputNames: listed, declarations = [], sampleInput } = given;
  const isPublic = ({ position }: InputSignal): boolean => position < publics;
  const table = calculator.inputs(publics);
  const located = table ?? locateByName(calculator, publics, listed);
  if (listed !== undefined) checkList(located.filter(isPublic), publics, listed);
  const declared = locateDeclarations(declarations, located, publics);
  const sample = readSignals(sampleInput ?? {});

  // The name of a bus is the first part of the names of its fields.
  const names = new Map(
    [...sample.keys(), ...(listed ?? []), ...declared.map(({ name }) => name)]
      .flatMap((name) => [name, name.replace(/[.[].*/, '')])
      .map((name) => [signalNameHash(name), name]),
  );
  const shapes = new Map(declared.map(({ nameHash, length, dimensions }) => [`${nameHash} ${length}`, dimensions]));
  const inputs = (table ?? [...located, ...otherInputs(sample, located, publics)]).map((input): InputSignal => {
    const name = names.get(input.nameHash);
    const dimensions = shapes.get(`${input.nameHash} ${input.length}`);
    if (name === undefined || !SIGNAL_NAME.test(`${name}[${input.length}]`)) return input;
    return { ...input, name, ...(dimensions && { dimensions }) };
  });

  // A field follows its bus, and a declaration follows both, so the most exact name is written last.
  const publicSignals = nameSignals(publics, [...inputs, ...declared]);
  const privateInputs = inputs.filter((input) => !isPublic(input));
  const isKnown = (table ?? sampleInput) !== undefined && privateInputs.length <= PRIVATE_INPUTS_MAX;
  return { publicInputs: inputs.filter(isPublic), ...(isKnown && { privateInputs }), publicSignals };
}

/**
 * Names the public signals of a circuit without a calculator, whose inputs are unknown. Throws `invalid_request` if a
 * declaration is partly public.
 */
export function declaredBinding(publics: number, { declarations = [] }: SignalNames): Pick<Binding, 'publicSignals'> {
  return { publicSignals: nameSignals(publics, locateDeclarations(declarations, [], publics)) };
}

function nameSignals(publics: number, signals: readonly InputSignal[]): string[] {
  const names = Array.from({ length: publics }, (_, position) => `public[${position}]`);
  for (const { name, position, length, dimensions = length === 1 ? [] : [length] } of signals) {
    if (name !== undefined && position < publics) names.splice(position, length, ...elementNames(name, dimensions));
  }
  return names;
}

/** Returns the names of an array's elements in row-major order. */
const elementNames = (name: string, [size, ...rest]: readonly number[]): string[] =>
  size === undefined ? [name] : Array.from({ length: size }, (_, i) => elementNames(`${name}[${i}]`, rest)).flat();

/** Returns the signals of a sample that are not public inputs. Their positions are arbitrary, but do not overlap. */
function otherInputs(sample: ReadonlyMap<string, readonly bigint[]>, located: readonly InputSignal[], publics: number) {
  const hashes = new Set(located.map(({ nameHash }) => nameHash));
  let end = publics;
  return [...sample.keys()].sort().flatMap((name): InputSignal[] => {
    const nameHash = signalNameHash(name);
    const length = sample.get(name)?.length ?? 0;
    if (hashes.has(nameHash) || length === 0) return [];
    end += length;
    return [{ nameHash, position: end - length, length }];
  });
}

/** Assigns consecutive positions to the declarations, and checks each that overlaps `inputs` against them. */
function locateDeclarations(declarations: readonly string[], inputs: readonly InputSignal[], publics: number) {
  const byHash = new Map(inputs.map((input) => [input.nameHash, input]));
  const inputsStart = Math.min(inputs[0]?.position ?? publics, publics);
  const inputsEnd = inputs.reduce((end, { position, length }) => Math.max(end, position + length), inputsStart);
  const located = new Map<string, NamedSignal>();
  let position = 0;
  for (const declaration of declarations) {
    const name = declaration.replace(/(?:\[\d+\])+$/, '');
    const dimensions = Array.from(declaration.slice(name.length).matchAll(/\d+/g), Number);
    const length = dimensions.reduce((product, size) => product * size, 1);
    const nameHash = signalNameHash(name);
    const input = byHash.get(nameHash);
    const fits = input
      ? input.position === position && input.length === length
      : position + length <= inputsStart || position >= inputsEnd;
    if (!fits || !(length > 0) || located.has(name)) {
      const file = inputs.length > 0 ? 'witness calculator' : 'key';
      throw new ZkraftError(
        'invalid_request',
        `the .sym file (signal_declarations) does not match the ${file} at ${declaration}`,
        { field: 'signal_declarations', remedy: 'use files from one compilation' },
      );
    }
    located.set(name, { nameHash, name, position, length, ...(dimensions.length > 0 && { dimensions }) });
    position += length;
  }
  return [...located.values()];
}

function locateByName(calculator: WitnessCalculator, publics: number, listed?: readonly string[]): InputSignal[] {
  if (listed === undefined) throw listError("is required, because the witness calculator's input table cannot be read");
  const found = listed.map((name) => {
    const location = calculator.locateInput(name, publics);
    if (location === undefined) throw notPublic(name);
    return { nameHash: signalNameHash(name), ...location };
  });
  return found
    .sort((a, b) => a.position - b.position)
    .map((input, i) => ({ ...input, length: input.length ?? (found[i + 1]?.position ?? publics) - input.position }));
}

/** Checks that the listed inputs cover each position exactly once, from the first public input to the last signal. */
function checkList(located: readonly InputSignal[], publics: number, listed: readonly string[]): void {
  const byHash = new Map(located.map((input) => [input.nameHash, input]));
  const inputs = listed.map((name) => {
    const input = byHash.get(signalNameHash(name));
    if (input === undefined) throw notPublic(name);
    return input;
  });
  let next = located[0]?.position ?? publics;
  for (const { position, length } of inputs.sort((a, b) => a.position - b.position)) {
    if (position < next) throw listError(`lists public signal ${position} twice`);
    if (position === next) next += length;
  }
  if (next !== publics) throw listError(`omits the input at public signal ${next}`);
}
