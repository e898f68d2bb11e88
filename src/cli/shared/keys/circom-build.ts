/** Compiles a circom file and generates development keys, for `setup --circom` and `circuits add --circom`. */
import { mkdtemp, open, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, relative, resolve } from 'node:path';
import type { InferredOptionTypes } from 'yargs';
import {
  checkOutputs,
  fileChunks,
  fileDigest,
  hasDigest,
  plural,
  type SetupStatus,
  sha256Hex,
  UNRECOGNIZED_PTAU,
  UNRECOGNIZED_PTAU_RISK,
  writeOutputs,
  ZkraftError,
} from '../../../common/index.ts';
import { stringOption, usageError } from '../../framework/options.ts';
import { jsonText, makeOutDirectory } from '../../framework/outputs.ts';
import type { CommandContext } from '../../framework/run.ts';
import type { Terminal } from '../../framework/terminal.ts';

const levelOption = (describe: string, ...conflicts: string[]) =>
  ({ type: 'boolean', describe, conflicts, implies: 'circom' }) as const;

/** The options that accompany `--circom`. Each command defines `--public-inputs` itself. */
export const CIRCOM_OPTIONS = {
  include: {
    ...stringOption('Directory in which --circom looks for included files (repeatable)'),
    alias: 'l',
    array: true,
    nargs: 1,
    implies: 'circom',
  },
  O0: levelOption('Do not simplify the constraints', 'O1', 'O2'),
  O1: levelOption('Simplify as circom 2.2 does by default', 'O2'),
  O2: levelOption('Simplify fully [default]'),
  main: { ...stringOption("Main component, such as 'Sum(3)', if the source has none"), implies: 'circom' },
} as const;

export interface CircomArgs extends Partial<InferredOptionTypes<typeof CIRCOM_OPTIONS>> {
  readonly 'public-inputs'?: string | undefined;
}

export const publicInputNames = (args: CircomArgs): string[] | undefined =>
  args['public-inputs']?.split(/[\s,]+/).filter((name) => name !== '');

const WARNINGS_SHOWN_MAX = 50;

/** Remedies for the compiler errors that an option causes or corrects. */
const REMEDIES: readonly (readonly [RegExp, string])[] = [
  [
    /No main specified/,
    "Name the template with --main 'Template(arguments)', and its public inputs with --public-inputs A,B.",
  ],
  [/Multiple main components/, 'A circuit has one main component. Omit --main if the source declares one.'],
  [/main-component\.circom/, 'That file is generated from --main and --public-inputs; check those options.'],
];

export const DEVELOPMENT_KEYS =
  'these keys are for development only, because the machine that generated them could forge proofs; for production, use a key from a ceremony';

export function warnOfPtau(
  terminal: Terminal,
  { ptau_file: file }: Pick<SetupStatus, 'ptau_file'>,
  [remedy, ...details]: readonly string[] = ['See docs/guides/production-keys.md.'],
): void {
  if (file === UNRECOGNIZED_PTAU) terminal.warn([`${UNRECOGNIZED_PTAU_RISK} ${remedy}`, ...details]);
}

/** The files of one circuit in a directory. */
export class CircomBuild {
  readonly files: Readonly<Record<'r1cs' | 'wasm' | 'sym' | 'zkey' | 'verification_key', string>>;
  readonly #directory: string;
  readonly #context: CommandContext;

  constructor(directory: string, context: CommandContext) {
    this.#directory = directory;
    this.#context = context;
    this.files = {
      r1cs: resolve(directory, 'circuit.r1cs'),
      wasm: resolve(directory, 'circuit.wasm'),
      sym: resolve(directory, 'circuit.sym'),
      zkey: resolve(directory, 'circuit.zkey'),
      verification_key: resolve(directory, 'verification_key.json'),
    };
  }

  /**
   * Writes the r1cs, wasm and sym files, prints the compiler's warnings, and returns the first two files. Rejects with
   * `file_exists` if the directory has other files of those names.
   */
  async compile(file: string, args: CircomArgs): Promise<{ r1cs: Uint8Array; wasm: Uint8Array }> {
    const { include = [], main: template } = args;
    if (template !== undefined && !/^\s*[\w$]+\s*\([^;]*\)\s*$/.test(template)) {
      throw usageError(
        "--main must be a template with its arguments, such as --main 'Sum(3)' or --main 'Sum()'",
        'main',
      );
    }
    const { terminal, signal } = this.#context;
    const { compileCircuit } = await import('../../../prover/internal.ts');
    await makeOutDirectory(this.#directory);
    const simplification = ([0, 1] as const).find((level) => args[`O${level}`]) ?? 2;
    terminal.note(`Compiling ${file} with --O${simplification}`);
    const main = template === undefined ? undefined : { template, publicInputs: publicInputNames(args) };
    const source = { file, main, simplification, includePaths: [...include, 'node_modules'] } as const;
    const staging = await mkdtemp(join(tmpdir(), 'zkraft-sym-'));
    await using _ = { [Symbol.asyncDispose]: () => rm(staging, { recursive: true, force: true }) };
    const options = { signal, symPath: join(staging, 'circuit.sym'), inspect: true };
    const {
      r1cs,
      wasm,
      warnings = [],
    } = await compileCircuit(source, options).catch((error: ZkraftError) => {
      if (error.code !== 'compile_failed') throw error;
      const lines = error.message.split('\n');
      const [, remedy] = REMEDIES.find(([pattern]) => pattern.test(error.message)) ?? [];
      throw remedy === undefined
        ? new ZkraftError(error.code, lines, { field: error.field, quotes: error })
        : new ZkraftError(error.code, [...lines, remedy], { field: 'main', quotes: { remedy } });
    });
    for (const { file: path, line, message } of warnings.slice(0, WARNINGS_SHOWN_MAX)) {
      terminal.warn(`${relative('.', path)}:${line}: ${message}`);
    }
    if (warnings.length > 0) {
      const shown = warnings.length > WARNINGS_SHOWN_MAX ? `, of which ${WARNINGS_SHOWN_MAX} are shown` : '';
      terminal.warn(
        `the compiler gave ${plural(warnings.length, 'warning')}${shown}. A prover can choose the value of an unconstrained signal. Constrain it with <== or ===, or write _ <== NAME if it is unused on purpose`,
      );
    }
    const isSameR1cs = hasDigest([sha256Hex(r1cs)], signal);
    const isSameWasm = hasDigest([sha256Hex(wasm)], signal);
    const isSameSym = hasDigest([await fileDigest(options.symPath, signal)], signal);
    await checkOutputs(this.#directory, {
      'circuit.r1cs': isSameR1cs,
      'circuit.wasm': isSameWasm,
      'circuit.sym': isSameSym,
    });
    await using sym = await open(options.symPath);
    await writeOutputs(
      { path: this.files.sym, isEarlier: isSameSym, content: fileChunks(sym) },
      { path: this.files.r1cs, isEarlier: isSameR1cs, content: r1cs },
      { path: this.files.wasm, isEarlier: isSameWasm, content: wasm },
    );
    return { r1cs, wasm };
  }

  /** Returns whether the compiled circuit's public signals have these names. The placeholder `public[N]` matches any. */
  async hasNames(names: readonly string[]): Promise<boolean> {
    await using sym = await open(this.files.sym);
    let position = 0;
    for await (const line of sym.readLines()) {
      const name = names[position];
      position += 1;
      if (name === undefined) break;
      if (!name.startsWith('public[') && !line.endsWith(`,main.${name}`)) return false;
    }
    return true;
  }

  /** Runs a single-party setup and writes the keys. The proving key is written last. */
  async generateKeys(r1cs: Uint8Array): Promise<void> {
    const { terminal, signal } = this.#context;
    const { singlePartySetup } = await import('../../../prover/internal.ts');
    terminal.note('Generating development keys');
    const progress = terminal.progress('');
    const { zkey, verificationKey } = await singlePartySetup(r1cs, {
      signal,
      onProgress: ({ stage, done, total }) => progress.update(total && done / total, stage),
    }).finally(progress.stop);
    await writeOutputs(
      { path: this.files.verification_key, content: jsonText(verificationKey) },
      { path: this.files.zkey, content: zkey },
    );
  }
}
