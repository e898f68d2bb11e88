/**
 * Determines which public signals are inputs, so that a proof can be checked against its task's input. Also names those
 * signals where possible.
 */
import { ZkraftError } from '../../common/index.ts';
import { SIGNAL_NAME } from '../artifacts/manifest.ts';
import type { PublicInput } from '../types.ts';
import type { WitnessCalculator } from '../witness/index.ts';
import { signalNameHash } from '../witness/input.ts';

export interface Binding {
  readonly publicInputs: readonly PublicInput[];
  readonly publicSignals: readonly string[];
}

const listError = (problem: string): ZkraftError =>
  new ZkraftError(
    'invalid_request',
    `public_inputs ${problem}; pass the names in the circuit's "component main {public [...]}" with --public-inputs`,
    { field: 'public_inputs' },
  );

const notPublic = (name: string): ZkraftError =>
  listError(`lists ${JSON.stringify(name.slice(0, 128))}, which is not a public input of the circuit`);

/**
 * Locates the public inputs among `publics` public signals. `listed`, if given, must name all public inputs.
 * `otherNames` is used only to label signals. Throws `invalid_request` if `listed` is wrong, or if `listed` is omitted
 * and the calculator's input table cannot be read.
 */
export function deriveBinding(
  calculator: WitnessCalculator,
  publics: number,
  listed?: readonly string[],
  otherNames: Iterable<string> = [],
): Binding {
  const located = calculator.publicInputs(publics) ?? locateByName(calculator, publics, listed);
  if (listed !== undefined) checkList(located, publics, listed);
  const names = new Map([...otherNames, ...(listed ?? [])].map((name) => [signalNameHash(name), name]));
  const publicSignals = Array.from({ length: publics }, (_, position) => `public[${position}]`);
  const publicInputs = located.map((input) => {
    const { nameHash, position, length } = input;
    const name = names.get(nameHash);
    if (name === undefined || !SIGNAL_NAME.test(`${name}[${length}]`)) return input;
    for (let i = 0; i < length; i++) publicSignals[position + i] = length === 1 ? name : `${name}[${i}]`;
    return { ...input, name };
  });
  return { publicInputs, publicSignals };
}

function locateByName(calculator: WitnessCalculator, publics: number, listed?: readonly string[]): PublicInput[] {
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
function checkList(located: readonly PublicInput[], publics: number, listed: readonly string[]): void {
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
