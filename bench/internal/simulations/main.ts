/** Entry point of `npm run bench:simulate`, which predicts the prover on a large host. See ../README.md. */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import yargs from 'yargs';
import { PACKAGE_ROOT } from '../../../src/common/index.ts';
import { builtInCircuit, type CircuitName } from '../../circuits/fixtures.ts';
import { significant } from '../../harness/statistics.ts';
import { CIRCUIT_NAMES } from '../../options.ts';
import { backlog } from './backlog.ts';
import { network } from './network.ts';
import { measureProfile, replay } from './replay.ts';

const options = yargs(process.argv.slice(2))
  .scriptName('npm run bench:simulate --')
  .command('replay', 'One real proof on virtual cores')
  .command('backlog', 'Throughput with full slots, for domains of 2^13, 2^20 and 2^22')
  .command('network', 'Bursts of tasks through a real cluster, on sleeping threads')
  .options({
    circuit: { choices: CIRCUIT_NAMES, default: 'email' as CircuitName, describe: 'Circuit of replay and network' },
    cores: { type: 'number', array: true, describe: 'Numbers of simulated cores. network uses the first' },
    'gib-per-core': { default: 4, describe: 'Simulated memory of backlog and network' },
    runs: { default: 5, describe: 'Measured runs of replay' },
    'cache-dir': { default: join('.cache', 'bench'), describe: 'Directory of the generated circuits' },
  })
  .demandCommand(1, 1)
  .strict()
  .parseSync();

const { cores, gibPerCore } = options;
const stop = new AbortController();
const onStage = (stage: string): void => void process.stderr.write(`${stage}\n`);
const pathsOf = (name: CircuitName) => builtInCircuit(name, options.cacheDir, { signal: stop.signal, onStage });

function print(rows: readonly Record<string, string | number>[]): void {
  const columns = Object.keys(rows[0] ?? {});
  const line = (cells: (string | number)[]): string =>
    cells
      .map((cell, i) =>
        `${typeof cell === 'number' ? significant(cell, 3) : cell}`.padStart(Math.max(8, `${columns[i]}`.length)),
      )
      .join('  ');
  const lines = ['Simulated: no host of this size was measured.', ...[columns, ...rows.map(Object.values)].map(line)];
  process.stdout.write(`${lines.join('\n')}\n\n`);
}

if (options._[0] === 'replay') {
  const paths = await pathsOf(options.circuit);
  onStage('replaying');
  print((await replay(paths, cores ?? [16, 64], options.runs)).rows);
} else if (options._[0] === 'backlog') {
  for (const [name, scale] of [
    ['semaphore-20', 1],
    ['email', 1],
    ['email', 4],
  ] as const) {
    const paths = await pathsOf(name);
    onStage(`measuring the calls of ${name}`);
    // The points of the largest key exceed `tableBytesMax`, so each of its proofs reads them from the file.
    const profile = await measureProfile(paths, scale > 1 ? { tableBytesMax: 0 } : {});
    print(await backlog(paths, profile, { cores: cores ?? [16, 64, 128], gibPerCore, scale }));
  }
} else {
  const paths = await pathsOf(options.circuit);
  onStage(`measuring the calls of ${options.circuit}`);
  const profile = await measureProfile(paths);
  for (const name of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.once(name, () => stop.abort());
  const workDir = await mkdtemp(join(tmpdir(), 'zkraft-simulation-'));
  const main = { command: process.execPath, args: [join(PACKAGE_ROOT, 'dist/src/cli/main.js')] };
  const context = { workDir, main, signal: stop.signal, onProgress: (_: number, stage = '') => onStage(stage) };
  const running = network(paths, profile, { cores: cores?.[0] ?? 64, gibPerCore }, context);
  print(await running.finally(() => rm(workDir, { recursive: true, force: true })));
}
