/** Prepares the circuits that `--circuits`, `--zkey`, `--wasm` and `--input` select. */

import { mkdtemp } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { fileDigest, ZkraftError } from '../../src/common/index.ts';
import { openZkey } from '../../src/prover/formats/index.ts';
import { openFile } from '../../src/prover/node/index.ts';
import { type BenchContext, partOf } from '../harness/benchmark.ts';
import { usage } from '../harness/flags.ts';
import type { CircuitIdentity } from '../harness/report.ts';
import { contendersOf, type Options, type OwnCircuit, ownCircuitOf } from '../options.ts';
import { countConstraints } from './constraints.ts';
import { pathsIn } from './files.ts';
import { builtInCircuit, type CircuitName, copyInput, deriveFiles, unpackCircuit } from './fixtures.ts';

export interface SelectedCircuit {
  readonly name: string;
  readonly source: CircuitName | OwnCircuit;
  readonly cacheDir: string;
  /** The context for the circuit's part of the run. */
  readonly part: BenchContext;
}

export function selectCircuits(
  options: Options<'circuits'> | Options<'worker'>,
  fallback: CircuitName,
  context: BenchContext,
): SelectedCircuit[] {
  const cacheDir = options['cache-dir'] ?? join(context.dataDir, 'bench');
  const own = ownCircuitOf(options);
  const sources = own ? [...(options.circuits ?? []), own] : (options.circuits ?? [fallback]);
  return sources.map((source, i) => {
    const name = typeof source === 'string' ? source : basename(source.zkey, '.zkey');
    const onProgress = (fraction: number, stage: string): void =>
      partOf(context, i, sources.length).onProgress(fraction, `${name}: ${stage}`);
    return { name, source, cacheDir, part: { ...context, onProgress } };
  });
}

/** Returns the files of `--baseline-zkey` and `--baseline-wasm`, if any. Throws `usage` if the flags do not fit together. */
export function baselineOf(options: Options<'circuits'>, circuits: number): Omit<OwnCircuit, 'input'> | undefined {
  const { 'baseline-zkey': zkey, 'baseline-wasm': wasm } = options;
  const given = (['baseline-zkey', 'baseline-wasm', 'baseline-input', 'fail-if-slower'] as const).find(
    (flag) => options[flag] !== undefined,
  );
  if (given === undefined) return undefined;
  if (!zkey || !wasm) throw usage(zkey ? 'baseline-wasm' : 'baseline-zkey', `is missing, and --${given} needs it`);
  if (circuits > 1) throw usage('circuits', 'selects several circuits, but a baseline belongs to one');
  if (!contendersOf(options).includes('zkraft')) throw usage('contenders', 'must include zkraft with a baseline');
  return { zkey, wasm };
}

/** Prepares the earlier version of a circuit, in a directory of its own. */
export async function prepareBaseline(source: OwnCircuit, { cacheDir, part }: SelectedCircuit) {
  const workDir = await mkdtemp(join(part.workDir, 'baseline-'));
  const onProgress = (fraction: number, stage: string): void => part.onProgress(fraction, `${stage} of the baseline`);
  const name = basename(source.zkey, '.zkey');
  const circuit = { name, source, cacheDir, part: { ...part, workDir, onProgress } };
  return await prepareCircuit(circuit, 'baseline-input').catch((cause: unknown) => {
    if (!(cause instanceof ZkraftError) || cause.code !== 'invalid_input') throw cause;
    const remedy = 'give --baseline-input an input for the earlier version';
    throw new ZkraftError(cause.code, `the baseline rejects ${source.input}: ${cause.message}`, { cause, remedy });
  });
}

/** Returns a circuit's files, and its facts and digests for the report. `inputFlag` names the input in errors. */
export async function prepareCircuit({ name, source, cacheDir, part }: SelectedCircuit, inputFlag = 'input') {
  const { signal, workDir, onProgress } = part;
  const isBuiltIn = typeof source === 'string';
  const preparation = { signal, onStage: (stage: string) => onProgress(0, stage) };
  if (!isBuiltIn) await copyInput(source.input, pathsIn(workDir).input, inputFlag);
  const paths = isBuiltIn
    ? await builtInCircuit(source, cacheDir, preparation)
    : { ...pathsIn(workDir), ...(await unpackCircuit(source, preparation)) };
  const zkey = openZkey(openFile(paths.zkey, 'zkey'));
  const facts = { circuit: name, constraints: countConstraints(zkey), zkey_bytes: zkey.file.length };
  if (!isBuiltIn) await deriveFiles(paths, preparation);
  const identity: CircuitIdentity = {
    name,
    constraints: facts.constraints,
    zkey_bytes: facts.zkey_bytes,
    wasm_sha256: await fileDigest(paths.wasm, signal),
    input_sha256: await fileDigest(isBuiltIn ? paths.input : source.input, signal),
    // This also reads the key into the page cache. Otherwise, only the first process would wait for the disk.
    zkey_sha256: await fileDigest(paths.zkey, signal),
  };
  return { paths, facts, identity };
}
