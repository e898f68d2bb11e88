/**
 * `npm run chaos -- --minutes M --seed N`: runs the chaos scenario and prints a report. With `--faults F --tasks T`,
 * the scenario runs until F faults have been injected instead of for a fixed time.
 *
 * The seed determines the tasks and faults. Without `--seed`, the command chooses a random seed and prints it. On
 * failure, the command exits with code 1 and prints the location of the logs and data.
 */
import { randomInt } from 'node:crypto';
import yargs from 'yargs';
import { ensurePostgres } from '../../scripts/setup/postgres.ts';
import { closeSnarkjs } from '../support/snarkjs-oracle.ts';
import { runChaos } from './chaos.ts';
import { coverageGaps, reportLines, summaryLine } from './chaos-report.ts';

const SEED_BELOW = 1_000_000_000;
const FAULTS_PER_MINUTE_MAX = 30;
const FAULTS_PER_MINUTE_MIN = 3;
/** Default number of tasks per planned fault. */
const TASKS_PER_FAULT = 5;
const START_AND_END_MS = 10 * 60_000;
/** Time per minute of faults. The final checks take longer after a longer run. */
const TIMEOUT_MS_PER_MINUTE = 90_000;

const values = yargs(process.argv.slice(2))
  .scriptName('npm run chaos --')
  .options({
    minutes: { type: 'string', default: '2', describe: 'Inject faults for this many minutes' },
    faults: { type: 'string', describe: 'Inject this many faults, ignoring --minutes' },
    tasks: { type: 'string', describe: 'Maximum number of tasks with inline leaves' },
    seed: {
      type: 'string',
      default: String(randomInt(SEED_BELOW)),
      defaultDescription: 'random',
      describe: 'Seed that determines the tasks and faults',
    },
    keep: { type: 'boolean', default: false, describe: 'Keep the logs and data after a successful run' },
  })
  .version(false)
  .strict()
  .parseSync();

function integerOption(name: 'tasks' | 'faults' | 'seed' | 'minutes', min: number, max: number): number {
  const value = Number(values[name]);
  if (Number.isSafeInteger(value) && value >= min && value <= max) return value;
  process.stderr.write(`--${name} must be an integer from ${min} to ${max}; got ${values[name]}.\n`);
  process.exit(2);
}

/**
 * A signal that arrives within this time of the first one is ignored, because both npm and the terminal send SIGINT on
 * Ctrl-C. A later signal makes the process exit immediately.
 */
const SAME_SIGNAL_MS = 1_000;
const interrupt = new AbortController();
let interruptedMs = 0;
for (const name of ['SIGINT', 'SIGTERM'] as const) {
  process.on(name, () => {
    if (interrupt.signal.aborted && performance.now() - interruptedMs > SAME_SIGNAL_MS) process.exit(130);
    if (interrupt.signal.aborted) return;
    interruptedMs = performance.now();
    interrupt.abort(new Error('interrupted'));
  });
}

const startedMs = performance.now();
const report = (line: string): void => {
  const seconds = ((performance.now() - startedMs) / 1_000).toFixed(1).padStart(7);
  process.stdout.write(`${seconds} s  ${line}\n`);
};
const [minutes, seed] = [integerOption('minutes', 1, 600), integerOption('seed', 0, SEED_BELOW)];
const isByFaults = values.faults !== undefined;
const faults = isByFaults ? integerOption('faults', 1, 10_000) : minutes * FAULTS_PER_MINUTE_MAX;
const tasks = values.tasks === undefined ? faults * TASKS_PER_FAULT : integerOption('tasks', 1, 100_000);
report(isByFaults ? `${faults} faults, ${tasks} tasks, seed ${seed}` : `${minutes} minutes, seed ${seed}`);
try {
  await ensurePostgres();
  const injectForMs = isByFaults ? undefined : minutes * 60_000;
  const timeoutMs = (isByFaults ? faults / FAULTS_PER_MINUTE_MIN : minutes) * TIMEOUT_MS_PER_MINUTE + START_AND_END_MS;
  const { signal } = interrupt;
  const result = await runChaos({ tasks, faults, injectForMs, seed, report, timeoutMs, keep: values.keep, signal });
  process.stdout.write(`\n${reportLines(result).join('\n')}\n`);
  process.stdout.write(`${summaryLine(result)}\n`);
  process.exitCode =
    result.audit.violations.length + result.loggedErrors.length + coverageGaps(result).length === 0 ? 0 : 1;
} catch (error) {
  process.stderr.write(`${interrupt.signal.aborted ? 'Interrupted.' : (error as Error).stack}\n`);
  process.exitCode = interrupt.signal.aborted ? 130 : 1;
} finally {
  await closeSnarkjs();
}
