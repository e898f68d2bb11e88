/** Names the public signals of verified proofs, and compares them with the values that the user expects. */
import { parseElement, plural, ZkraftError } from '../../../common/index.ts';
import { builtInCircuit, parsePublicSignals } from '../../../prover/internal.ts';
import { parseExpectedSignal } from '../../../tasks/index.ts';
import { readJson } from '../../framework/inputs.ts';
import { usageError } from '../../framework/options.ts';
import type { ChosenKey } from './chosen-keys.ts';
import type { SavedProof } from './saved-proofs.ts';

const FILE_FLAG = 'expected-public-signals';
/** The flags that stand for one name in the file of expected signals. */
const SIGNAL_FLAGS = { root: 'root', externalHash: 'external-hash' } as const;
const MERKLE_LAYOUTS = ['merkle-2', 'merkle-sparse-2'].map((id) => builtInCircuit(id)?.publicSignals ?? []);

type Flag = typeof FILE_FLAG | (typeof SIGNAL_FLAGS)[keyof typeof SIGNAL_FLAGS];
type Args = { readonly [Name in Flag | 'vkey']?: string | undefined };

export type NamedSignals = Readonly<Record<string, string>>;

/** The value that a flag requires of the public signal with a name, or at a position. */
interface Expectation {
  readonly signal: string | number;
  readonly value: string;
  readonly flag: Flag;
}

export interface CheckedSignals {
  readonly signals: readonly string[];
  readonly named: NamedSignals | undefined;
  /** The first signal that lacks its expected value. */
  readonly mismatch?: { readonly signal: string | number; readonly expected: string; readonly actual: string };
}

/** Reads the expected values, and returns a function that checks the signals of a proof that `key` has verified. */
export async function signalChecker(argv: Args): Promise<(proof: SavedProof, key: ChosenKey) => CheckedSignals> {
  const byFlag = Object.entries(SIGNAL_FLAGS).flatMap(([signal, flag]): Expectation[] =>
    argv[flag] === undefined ? [] : [{ signal, flag, value: String(parseElement(argv[flag], `--${flag}`, 'usage')) }],
  );
  const { count, byFile } = await readExpected(argv);
  const expectations = [...byFlag, ...byFile];
  return (proof, { circuit }) => {
    const signals = parsePublicSignals(proof.publicSignals ?? []);
    if (count !== undefined && count !== signals.length) {
      const message = `--${FILE_FLAG} lists ${plural(count, 'value')}, but the proof in ${proof.place} has ${plural(signals.length, 'public signal')}`;
      const remedy = 'list the outputs and then the public inputs, with null for a free position';
      throw usageError(message, FILE_FLAG, remedy);
    }
    const isOwn = circuit === undefined && argv.vkey === undefined;
    const names = circuit?.public_signals ?? merkleLayout(signals, proof, isOwn, byFlag.length > 0);
    const known = names && Object.fromEntries(names.map((name, i) => [name, signals[i] as string]));
    const saved = savedNames(proof, signals, known);
    const named = known ?? (isOwn ? saved : undefined);
    for (const { signal, value: expected, flag } of expectations) {
      const actual = typeof signal === 'number' ? signals[signal] : valueByName(named, signal);
      if (actual === undefined) throw unknownName(proof, String(signal), flag, named);
      if (actual !== expected) return { signals, named, mismatch: { signal, expected, actual } };
    }
    return { signals, named };
  };
}

/** Reads a list of values by position, as `zkraft submit` takes it, or an object of values by name. */
async function readExpected(argv: Args): Promise<{ readonly count?: number; readonly byFile: Expectation[] }> {
  const path = argv[FILE_FLAG];
  if (path === undefined) return { byFile: [] };
  const json = await readJson(path, FILE_FLAG);
  const expectation = ([signal, given]: [string | number, unknown]): Expectation[] => {
    const value = parseExpectedSignal(given, `--${FILE_FLAG}[${signal}]`);
    return value === null ? [] : [{ signal, value: String(value), flag: FILE_FLAG }];
  };
  if (Array.isArray(json)) return { count: json.length, byFile: [...json.entries()].flatMap(expectation) };
  const entries = typeof json === 'object' && json !== null ? Object.entries(json) : [];
  if (entries.length === 0 || entries.some(([, value]) => value === null)) {
    throw new ZkraftError(
      'file_invalid',
      `--${FILE_FLAG} ${path} must be a list, or an object with at least one value and no null`,
      {
        field: FILE_FLAG,
        remedy: 'write ["42", null] for values by position, or {"out": "42"} for values by name',
      },
    );
  }
  if (argv.vkey !== undefined) {
    const remedy = 'list the values by position, as in ["42", null], or replace --vkey with --circuit ID';
    throw usageError(`--${FILE_FLAG} has names, but a key does not name its public signals`, FILE_FLAG, remedy);
  }
  return { byFile: entries.flatMap(expectation) };
}

/**
 * Returns the names of the public signals of a membership or sparse proof, or undefined for a proof of another circuit.
 *
 * A key does not name its circuit. The user says that it is a Merkle key, by expecting a root or an external hash, or
 * the user's own files do. Other files can only rule the names out. The number of signals, which the key fixes, then
 * selects the names.
 */
function merkleLayout(
  signals: readonly string[],
  { circuitId }: SavedProof,
  isOwn: boolean,
  expectsMerkle: boolean,
): readonly string[] | undefined {
  const filesSayMerkle = typeof circuitId === 'string' && /^merkle((-sparse)?-\d+)?$/.test(circuitId);
  const isMerkle = filesSayMerkle ? isOwn || expectsMerkle : circuitId === undefined && expectsMerkle;
  return isMerkle ? MERKLE_LAYOUTS.find(({ length }) => length === signals.length) : undefined;
}

/**
 * Returns the `named_public_signals` that were saved with a proof. Programs read them in place of the verified signals,
 * so this throws `file_invalid` if one has another value than in `known`, or than any signal.
 */
function savedNames({ namedSignals, place }: SavedProof, signals: readonly string[], known: NamedSignals | undefined) {
  if (namedSignals === undefined) return undefined;
  const values = new Set<unknown>(signals);
  const agrees = ([name, value]: [string, unknown]): boolean =>
    values.has(value) && (valueByName(known, name) ?? value) === value;
  if (Object.entries(Object(namedSignals)).every(agrees)) return Object(namedSignals) as NamedSignals;
  const message = `the named_public_signals in ${place} differ from the public signals of its proof`;
  throw new ZkraftError('file_invalid', message, { field: 'paths' });
}

const valueByName = (named: NamedSignals | undefined, name: string): string | undefined =>
  named && Object.hasOwn(named, name) ? named[name] : undefined;

const NAMES_SHOWN_MAX = 20;

function unknownName({ place }: SavedProof, name: string, flag: Flag, named: NamedSignals | undefined): ZkraftError {
  const unnamed = flag === FILE_FLAG ? 'was saved without names' : 'is of another circuit than a built-in Merkle one';
  const message = `--${flag} needs a public signal named ${name}, but the proof in ${place} ${named ? 'has none' : unnamed}`;
  const remedy = named
    ? `use these names in --${FILE_FLAG}: ${Object.keys(named).slice(0, NAMES_SHOWN_MAX).join(', ')}`
    : `use --circuit ID, or list the values by position in --${FILE_FLAG}`;
  return usageError(message, flag, remedy);
}
