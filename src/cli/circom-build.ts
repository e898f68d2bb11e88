/** Compiles a circom file and generates development keys, for `setup --circom` and `circuits add --circom`. */
import { mkdir, writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import { writeJson, writeOut } from './inputs.ts';
import { stringOption } from './options.ts';
import type { CommandContext } from './run.ts';

export const INCLUDE_OPTION = {
  ...stringOption('Directory in which --circom looks for included files (repeatable)'),
  alias: 'l',
  array: true,
  nargs: 1,
  implies: 'circom',
} as const;

export const DEVELOPMENT_KEYS =
  'these keys are for development only, because the machine that generated them could forge proofs; for production, use a key from a ceremony';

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

  /** Writes the r1cs, wasm and sym files, and returns the contents of the first two. */
  async compile(file: string, include: readonly string[] = []): Promise<{ r1cs: Uint8Array; wasm: Uint8Array }> {
    const { terminal, signal } = this.#context;
    const { compileCircuit } = await import('../prover/index.ts');
    await writeOut(this.#directory, (directory) => mkdir(directory, { recursive: true }).then(() => {}));
    terminal.note(`Compiling ${file}`);
    const source = { file, includePaths: [...include, 'node_modules'] };
    const { r1cs, wasm } = await compileCircuit(source, { signal, symPath: this.files.sym });
    await writeOut(this.files.r1cs, (path) => writeFile(path, r1cs));
    await writeOut(this.files.wasm, (path) => writeFile(path, wasm));
    return { r1cs, wasm };
  }

  /** Runs a single-party setup and writes the keys. The proving key is written last. */
  async generateKeys(r1cs: Uint8Array): Promise<void> {
    const { terminal, signal } = this.#context;
    const { singlePartySetup } = await import('../prover/index.ts');
    terminal.note('Generating development keys');
    const progress = terminal.progress('');
    const { zkey, verificationKey } = await singlePartySetup(r1cs, {
      signal,
      onProgress: ({ stage, done, total }) => progress.update(total && done / total, stage),
    }).finally(progress.stop);
    await writeOut(this.files.verification_key, (path) => writeJson(path, verificationKey));
    await writeOut(this.files.zkey, (path) => writeFile(path, zkey));
  }
}
