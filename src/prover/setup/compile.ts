/**
 * Compiles circom 2 source to an r1cs file, a witness calculator and a symbol table, using the WebAssembly build of the
 * compiler (circom2). The output is deterministic.
 *
 * circom2 is licensed under GPL-3.0, so only this module imports it, lazily and in a short-lived thread. The compiler
 * can access the entire file system, because included files can be anywhere. The compiler's output goes to a temporary
 * directory.
 *
 * The compiler writes diagnostics directly to file descriptors 1 and 2, so this module captures the diagnostics by
 * replacing `writeSync` in the compiler's file system bindings. Every failure has exit code 1, and the diagnostics are
 * the only explanation.
 */

import { randomUUID } from 'node:crypto';
import * as fs from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { stripVTControlCharacters } from 'node:util';
import { invariant, messageOf, ZkraftError } from '../../common/core/index.ts';
import { LARGE_TEXT_BYTES_MAX, readTextFile } from '../../common/inputs/index.ts';
import { SOCKET_STAT } from '../../common/node/index.ts';
import { runInChild } from '../threads/child.ts';
import { type CompilerWarning, ownFiles, selectWarnings, WARNING } from './compiler-warnings.ts';

export interface CircomSource {
  /** Path of a .circom file. Specify exactly one of `file` and `text`. */
  readonly file?: string;
  readonly text?: string;
  /** The main component, if the source declares none: a call such as `Sum(3)`, and the names of its public inputs. */
  readonly main?: { readonly template: string; readonly publicInputs?: readonly string[] | undefined } | undefined;
  /**
   * Additional include directories. After them, `x.circom` and `circomlib/circuits/x.circom` refer to circomlib: the
   * copy that one of them holds or that the source includes by a relative path, or else zkraft's.
   */
  readonly includePaths?: readonly string[];
  /**
   * The number of inputs to circomlib's Poseidon, or each such number that the circuit uses. The compiler then skips
   * the constants for other input counts, which halves the compile time of a small circuit.
   */
  readonly poseidonInputs?: number | readonly number[];
  /**
   * Constraint simplification level (circom's --O0, --O1 or --O2). The default, 2, gives the fewest constraints but
   * compiles slowest.
   */
  readonly simplification?: 0 | 1 | 2 | undefined;
}

export interface CompiledCircuit {
  readonly r1cs: Uint8Array;
  readonly wasm: Uint8Array;
  /** Contents of the .sym file: lines of `signal,wire,component,name`. Wire -1 marks an eliminated signal. */
  readonly symbols: string;
  /** With the option `inspect`, the warnings about unconstrained signals, except those in libraries. */
  readonly warnings?: readonly CompilerWarning[];
}

export interface CompileOptions {
  readonly signal?: AbortSignal | undefined;
  readonly timeoutMs?: number;
  /** If set, the .sym file, which can have hundreds of megabytes, is copied to this path, and `symbols` is empty. */
  readonly symPath?: string;
  /** Whether the compiler looks for unconstrained signals (circom's --inspect). The compiled files are the same. */
  readonly inspect?: boolean;
}

/** The release of circom that circom2 contains. */
export const CIRCOM_VERSION = '2.2.3';
/** circom's errors for a `pragma circom` with a later version, and for an unknown pragma such as `pragma prime`. */
const NEEDS_NEWER_COMPILER = /^error\[(P1003|P1011)\]/m;
const NEWER_COMPILER_REMEDY =
  `the built-in compiler is circom ${CIRCOM_VERSION}, whereas pragma prime and circomlib 3 need 2.3. Remove what needs it, or install a later circom and run ` +
  'circom NAME.circom --r1cs --wasm --sym --O2 --prime bn128 -l node_modules, and then zkraft setup --r1cs NAME.r1cs --out DIRECTORY';
/** Matches a path in a copy of circomlib, up to the directory of its templates. */
const IN_CIRCOMLIB = /^.*[\\/]circomlib[\\/]circuits(?=[\\/]|$)/;

/** Default time limit for compiling one circuit. The largest built-in circuits take many minutes on a busy machine. */
const COMPILE_TIMEOUT_MS = 3_600_000;
/** Maximum number of characters of compiler output in an error message. */
const DIAGNOSTIC_CHARS_MAX = 4_000;

/**
 * Compiles a circuit in a separate thread. Rejects with `compile_failed` (including the compiler's diagnostics),
 * `invalid_request`, `file_not_found`, `cancelled`, `prover_timeout` or `prover_crashed`.
 */
export async function compileCircuit(source: CircomSource, options: CompileOptions = {}): Promise<CompiledCircuit> {
  if ((source.file === undefined) === (source.text === undefined)) {
    throw new ZkraftError('invalid_request', 'specify exactly one of source.file and source.text', { field: 'source' });
  }
  if (source.file !== undefined && !fs.existsSync(source.file)) {
    throw new ZkraftError('file_not_found', `the circom source file ${source.file} does not exist`, {
      field: 'source',
    });
  }
  const { signal, symPath, inspect = false, timeoutMs = COMPILE_TIMEOUT_MS } = options;
  // This thread owns the directory, because a cancelled thread cannot remove it.
  const workDir = await fs.promises.mkdtemp(join(tmpdir(), 'zkraft-circom-'));
  try {
    return await runInChild<typeof runCompilation>(
      { moduleUrl: import.meta.url, exportName: 'runCompilation', args: { source, workDir, symPath, inspect } },
      { child: 'thread', activity: 'the compilation', signal, timeoutMs },
    );
  } finally {
    await fs.promises.rm(workDir, { recursive: true, force: true, maxRetries: 3 });
  }
}

interface CompileRequest {
  readonly source: CircomSource;
  readonly workDir: string;
  readonly symPath: string | undefined;
  readonly inspect: boolean;
}

/** Implements `compileCircuit` inside its thread, which is blocked while the compiler runs. */
export async function runCompilation(request: CompileRequest): Promise<CompiledCircuit> {
  const onIncludePaths = (request.source.includePaths ?? [])
    .flatMap((path) => [resolve(path), resolve(path, 'circomlib/circuits')])
    .find((path) => IN_CIRCOMLIB.exec(path)?.[0] === path && fs.existsSync(path));
  return await compileWith(request, onIncludePaths);
}

/** Compiles with the project's copy of circomlib as the last include directory, or with zkraft's if none is known. */
async function compileWith(request: CompileRequest, projectLibrary: string | undefined): Promise<CompiledCircuit> {
  const { source, workDir, symPath, inspect } = request;
  const require = createRequire(import.meta.url);
  const file = source.file === undefined ? join(workDir, 'main.circom') : resolve(source.file);
  if (source.text !== undefined) fs.writeFileSync(file, source.text);
  const input = source.main === undefined ? file : join(workDir, 'main-component.circom');
  if (source.main !== undefined) fs.writeFileSync(input, mainFileText(file, source.main));
  const outDir = fs.mkdtempSync(join(workDir, 'out-'));
  const library = projectLibrary ?? circomlibDir(require);
  const overrideDir = fs.mkdtempSync(join(workDir, 'include-'));
  if (source.poseidonInputs !== undefined) {
    for (const [name, text] of narrowPoseidon(library, source.poseidonInputs))
      fs.writeFileSync(join(overrideDir, name), text);
  }
  const includes = [overrideDir, ...(source.includePaths ?? []), library, join(library, '../..')];
  const args = [
    input,
    '--r1cs',
    '--wasm',
    '--sym',
    ...['--prime', 'bn128'],
    `--O${source.simplification ?? 2}`,
    ...(inspect ? ['--inspect'] : []),
    ...includes.flatMap((path) => ['-l', resolve(path)]),
    '-o',
    outDir,
  ];
  const compiler = fs.readFileSync(require.resolve('circom2/circom.wasm'));
  const { output, opened, failure } = await runCompiler(args, compiler, workDir);
  const copies = new Set([...opened].flatMap((path) => IN_CIRCOMLIB.exec(path)?.[0] ?? []));
  const mixesOurCopy = projectLibrary === undefined && copies.size > 1 && copies.delete(fs.realpathSync(library));
  if (mixesOurCopy) return await compileWith(request, [...copies][0]);
  if (failure)
    throw new ZkraftError('compile_failed', failure.text, {
      cause: failure.cause,
      remedy: remedyFor(output, [...copies]),
    });
  const name = input.replace(/^.*[\\/]/, '').replace(/\.[^.]*$/, '');
  const wasmFile = join(outDir, `${name}_js`, `${name}.wasm`);
  if (!fs.existsSync(wasmFile))
    throw new ZkraftError(
      'compile_failed',
      diagnostic(output) || 'the circom compiler produced neither a witness calculator nor an error message',
    );
  const symFile = join(outDir, `${name}.sym`);
  if (symPath !== undefined) fs.copyFileSync(symFile, symPath);
  const sources = [...opened].filter((path) => !path.startsWith(fs.realpathSync(outDir)));
  return {
    r1cs: readTransferable(join(outDir, `${name}.r1cs`)),
    wasm: readTransferable(wasmFile),
    symbols: symPath === undefined ? fs.readFileSync(symFile, 'utf8') : '',
    ...(inspect && { warnings: selectWarnings(output, ownFiles(sources, file, includes)) }),
  };
}

function remedyFor(output: string, circomlibs: readonly string[]): string | undefined {
  if (NEEDS_NEWER_COMPILER.test(output)) return NEWER_COMPILER_REMEDY;
  return circomlibs.length > 1 ? `include only one copy of circomlib, not ${circomlibs.join(' and ')}` : undefined;
}

/** Returns the source of a file that includes `file` and declares the main component. */
export function mainFileText(file: string, { template, publicInputs = [] }: NonNullable<CircomSource['main']>): string {
  const visibility = publicInputs.length > 0 ? ` {public [${publicInputs.join(', ')}]}` : '';
  return `pragma circom 2.1.6;\ninclude "${file}";\ncomponent main${visibility} = ${template};\n`;
}

function circomlibDir(require: NodeJS.Require): string {
  return join(dirname(require.resolve('circomlib/package.json')), 'circuits');
}

/** Reads a file into its own ArrayBuffer, which can be transferred to another thread, unlike Node's pooled buffers. */
function readTransferable(file: string): Uint8Array {
  return Uint8Array.from(fs.readFileSync(file));
}

/** Runs the compiler and returns its output, the paths of the files that it opened, and its failure, if any. */
async function runCompiler(args: readonly string[], compiler: Uint8Array, workDir: string) {
  const { CircomRunner, bindings } = (await import('circom2')).default;
  const output: Buffer[] = [];
  const writeSync = (
    fd: number,
    bytes: Uint8Array,
    offset = 0,
    length = bytes.length,
    position: number | null = null,
  ) => {
    if (fd !== 1 && fd !== 2) return fs.writeSync(fd, bytes, offset, length, position);
    output.push(Buffer.from(bytes.subarray(offset, offset + length)));
    return length;
  };
  const opened = new Set<string>();
  const ownDir = fs.realpathSync(workDir);
  let unreadable: string | undefined;
  const openSync = (path: string, flags: number): number => {
    if (!fs.statSync(path, { ...SOCKET_STAT, throwIfNoEntry: false })?.isFile()) return fs.openSync(path, flags);
    const real = fs.realpathSync(path);
    opened.add(real);
    if (real.startsWith(ownDir)) return fs.openSync(path, flags);
    // circom reads only valid UTF-8 without a byte order mark, so it gets a decoded copy of each source.
    const copy = join(ownDir, `source-${randomUUID()}`);
    try {
      fs.writeFileSync(copy, readTextFile(path, LARGE_TEXT_BYTES_MAX));
    } catch (error) {
      unreadable ??= `${path} cannot be read: ${messageOf(error)}`;
      throw error;
    }
    return fs.openSync(copy, flags);
  };
  const printed = (): string => stripVTControlCharacters(Buffer.concat(output).toString('utf8'));
  const runner = new CircomRunner({
    args,
    env: {},
    preopens: { '/': '/' },
    bindings: { ...bindings, isTTY: () => false, fs: { ...fs, openSync, writeSync } },
  });
  try {
    await runner.execute(compiler);
  } catch (error) {
    const text = unreadable ?? diagnostic(printed());
    invariant(error instanceof Error, 'a value thrown by the circom compiler must be an Error');
    const failure = { text: text || `the circom compiler failed: ${error.message}`, cause: error };
    return { output: printed(), opened, failure };
  }
  return { output: printed(), opened };
}

/** Shortens the output of a failed compilation. Omits the warnings, which could displace the error. */
function diagnostic(output: string): string {
  const text = output.replace(WARNING, '').trim();
  return text.length > DIAGNOSTIC_CHARS_MAX ? `${text.slice(0, DIAGNOSTIC_CHARS_MAX)}...` : text;
}

const TEMPLATES = 'poseidon.circom';
const CONSTANTS = 'poseidon_constants.circom';

/**
 * Returns smaller versions of circomlib's Poseidon files, keyed by file name. These versions contain only the constants
 * for the given numbers of inputs, and produce the same constraints.
 *
 * The original files have 2 MB of constants for 1 to 16 inputs, and parsing them dominates the compile time of a small
 * circuit. Returns an empty map if the original files have an unexpected format.
 */
export function narrowPoseidon(circomlibDir: string, inputs: number | readonly number[]): ReadonlyMap<string, string> {
  const templates = join(circomlibDir, TEMPLATES);
  const constants = join(circomlibDir, CONSTANTS);
  if (!fs.existsSync(constants)) return new Map();
  // Keep only the branches for the state widths t = inputs + 1. Each function in the constants file has the form:
  // if (t==2) { return [...]; } else if (t==3) { ...
  const [head = '', ...functions] = fs.readFileSync(constants, 'utf8').split(/^(?=function )/m);
  const narrow = functions.map((text) => {
    const name = /^function (\w+)\(t\) \{/.exec(text)?.[1];
    const branches = [inputs].flat().map((count, i, { length }) => {
      const value = new RegExp(`if ?\\(t ?== ?${count + 1}\\) ?\\{\\s*(return\\s*\\[[^;{}]*\\];)\\s*\\}`).exec(
        text,
      )?.[1];
      return value && (i === length - 1 ? value : `if (t == ${count + 1}) { ${value} }`);
    });
    return name && branches.every(Boolean) ? `function ${name}(t) {\n    ${branches.join('\n')}\n}\n` : undefined;
  });
  if (narrow.length === 0 || narrow.includes(undefined)) return new Map();
  return new Map([
    [TEMPLATES, fs.readFileSync(templates, 'utf8')],
    [CONSTANTS, head + narrow.join('\n')],
  ]);
}
