/**
 * Lazily loads snarkjs (GPL-3.0) as a baseline, limited to the same number of threads as zkraft.
 *
 * The arithmetic library of snarkjs, ffjavascript, starts one thread per entry of `os.cpus()` and has no option for the
 * count, so this module overrides `os.cpus`. For one thread, this module selects single-threaded mode, which avoids
 * message passing.
 */
import { existsSync, readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import os from 'node:os';
import { dirname, join } from 'node:path';
import { findSnarkjs } from '../../src/prover/backends/snarkjs/locate.ts';

export interface SnarkjsCurve {
  terminate(): Promise<void>;
}

export interface InMemory {
  readonly type: 'mem';
  readonly data: Uint8Array;
}

/** The part of the snarkjs API that the benchmarks use. snarkjs ships no type declarations. */
export interface SnarkjsModule {
  readonly curves: { getCurveFromName(name: 'bn128', options?: { singleThread: boolean }): Promise<SnarkjsCurve> };
  readonly groth16: {
    fullProve(
      input: unknown,
      wasm: InMemory,
      zkey: InMemory | string,
    ): Promise<{ proof: unknown; publicSignals: unknown }>;
    verify(verificationKey: unknown, publicSignals: unknown, proof: unknown): Promise<boolean>;
  };
}

export interface LoadedSnarkjs {
  readonly snarkjs: SnarkjsModule;
  /** The curve instance, which snarkjs also uses through the global variable `curve_bn128`. */
  readonly curve: SnarkjsCurve;
  readonly name: string;
}

export async function loadSnarkjs(threads: number): Promise<LoadedSnarkjs> {
  const cpus = os.cpus();
  os.cpus = () => Array.from({ length: threads }, (_, i) => cpus[i % cpus.length] as os.CpuInfo);
  const snarkjs = createRequire(import.meta.url)(snarkjsFile()) as SnarkjsModule;
  const curve = await snarkjs.curves.getCurveFromName('bn128', { singleThread: threads === 1 });
  Object.assign(globalThis, { curve_bn128: curve });
  return { snarkjs, curve, name: `snarkjs ${versionOf(snarkjsFile())}` };
}

/** Returns the path of snarkjs's entry module, for resolving its dependencies. */
export const snarkjsFile = (): string => findSnarkjs().file;

/** Returns the version in the nearest package.json above `file`. */
export function versionOf(file: string): string {
  for (let directory = dirname(file); directory !== dirname(directory); directory = dirname(directory)) {
    const manifest = join(directory, 'package.json');
    if (!existsSync(manifest)) continue;
    const { version } = JSON.parse(readFileSync(manifest, 'utf8')) as { version?: string };
    if (version !== undefined) return version;
  }
  return '(unknown version)';
}

/** Returns the path of the script that implements the `snarkjs` command. */
export const snarkjsCli = (): string => join(dirname(snarkjsFile()), 'cli.cjs');

/** Returns the arguments with which Node.js runs the `snarkjs` command on `threads` threads. Writes to `workDir`. */
export async function snarkjsArgs(threads: number, workDir: string): Promise<string[]> {
  const preload = join(workDir, 'threads.cjs');
  await writeFile(preload, `require('node:os').cpus = () => new Array(${threads}).fill({});`);
  return ['--require', preload, snarkjsCli()];
}
