/** Validates the flags of `zkraft bench circuits`. */
import { statSync } from 'node:fs';
import { resolve } from 'node:path';
import { ZkraftError } from '../../src/common/index.ts';
import { type BenchFlags, parseNames, parseRuns, parseThreads, usage } from '../options.ts';
import type { CircuitPaths } from './files.ts';
import { CIRCUIT_NAMES, type CircuitName } from './fixtures.ts';
import { MEASURES, type Measure } from './report.ts';

const FILE_FLAGS = ['zkey', 'wasm', 'input'] as const;
type FileFlag = (typeof FILE_FLAGS)[number];
export type OwnCircuit = Pick<CircuitPaths, FileFlag>;

export type CircuitsFlags = BenchFlags &
  Partial<Record<FileFlag | 'circuits' | 'measures' | 'contenders' | 'rapidsnark', string>>;

export interface CircuitsOptions {
  /** Names of built-in circuits, or the user's own files. */
  readonly circuits: readonly (CircuitName | OwnCircuit)[];
  readonly measures: readonly Measure[];
  readonly contenders: readonly ('zkraft' | 'snarkjs')[];
  /** Path of rapidsnark's `prover` executable. */
  readonly rapidsnark: string | undefined;
  readonly runs: number;
  readonly threads: number;
  /** Path of the Node executable that runs zkraft and snarkjs. */
  readonly node: string;
}

const DEFAULT_CIRCUITS: readonly CircuitName[] = ['merkle-20', 'semaphore-20', 'sha256', 'dense-16'];
const DEFAULT_RUNS = 3;

/** Parses the flags. Throws `usage`, or `file_not_found` if a flag names a missing file. */
export function parseCircuitsOptions(flags: CircuitsFlags): CircuitsOptions {
  for (const flag of ['depth', 'kernel', 'launches'] as const) {
    if (flags[flag] !== undefined) throw usage(flag, 'does not apply to bench circuits; remove the flag');
  }
  if (flags.node?.includes(',')) throw usage('node', 'must name one executable for bench circuits');
  const own = parseOwnCircuit(flags);
  return {
    circuits: [
      ...parseNames('circuits', flags.circuits, CIRCUIT_NAMES, own ? [] : DEFAULT_CIRCUITS),
      ...(own ? [own] : []),
    ],
    measures: parseNames('measures', flags.measures, MEASURES),
    contenders: parseNames('contenders', flags.contenders, ['zkraft', 'snarkjs']),
    rapidsnark: flags.rapidsnark === undefined ? undefined : existingFile('rapidsnark', flags.rapidsnark),
    runs: parseRuns(flags.runs) ?? DEFAULT_RUNS,
    threads: parseThreads(flags.threads),
    node: flags.node ?? process.execPath,
  };
}

/** Returns the paths in `--zkey`, `--wasm` and `--input`, or undefined if none of these flags is set. */
export function parseOwnCircuit(flags: CircuitsFlags): OwnCircuit | undefined {
  if (FILE_FLAGS.every((flag) => flags[flag] === undefined)) return undefined;
  const ownFile = (flag: FileFlag): string => {
    const path = flags[flag];
    if (path === undefined) throw usage(flag, 'is missing; --zkey, --wasm and --input must be used together');
    return existingFile(flag, path);
  };
  return { zkey: ownFile('zkey'), wasm: ownFile('wasm'), input: ownFile('input') };
}

function existingFile(flag: string, path: string): string {
  if (statSync(path, { throwIfNoEntry: false })?.isFile()) return resolve(path);
  throw new ZkraftError('file_not_found', `--${flag} must be the path of a file; received ${path}`, { field: flag });
}
