/** The tiers of the tests: which files each contains, and how they may run. See test/README.md. */
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

export const TIERS = ['fast', 'integration', 'e2e', 'release', 'nightly'] as const;
export type Tier = (typeof TIERS)[number];

/** The tiers that check every change. */
export const CI_TIERS: readonly Tier[] = ['fast', 'integration', 'e2e'];

/**
 * The CPU seconds that a tier should take on 2 GHz cores, without cached fixtures. Timing varies, so the runner reports
 * an excess and does not fail.
 */
export const CPU_BUDGET_SECONDS: Partial<Record<Tier, number>> = { fast: 150, integration: 1_900, e2e: 800 };

/**
 * The release files that inject faults or floods, or start several networks. On a busy machine, a healthy process would
 * miss its deadlines too.
 */
const NEED_IDLE_MACHINE = [
  /^test\/(backup|hostile|raft\/processes|worker)\//,
  /^test\/(console\/outages|dev\/databases|package\/hosts|package\/testing)\./,
  // The exceptions inject no fault, or are written for a busy machine.
  /^test\/scenarios\/(?!published-circuits|semaphore-page|follow|stored-tree)/,
];

/** The integration files that depend on the state of their process, such as its V8 flags, memory, globals or children. */
const NEED_OWN_PROCESS = [
  /^test\/(dev|launch)\//,
  /^test\/prover\/(backends\/|kernels\/|threads\/|validation\/|witness\/|[^/]+$)/,
  /\/(common\/packed-files|formats\/binary|setup\/ceremony-secret|setup\/single-party|transport\/flow)\./,
];

/** With more, a run on many cores would wait for its slowest process. */
const INTEGRATION_FILES_PER_PROCESS = 7;

export function tierOf(path: string): Tier {
  return TIERS.find((tier) => path.endsWith(`.${tier}.test.ts`)) ?? 'fast';
}

/** Returns whether a run of `tier` includes a file. A nightly run also repeats every file that has a full size. */
export function isIncluded(path: string, tier: Tier): boolean {
  return tierOf(path) === tier || (tier === 'nightly' && helpersOf(path).includes('test/support/scale.ts'));
}

/** Returns whether a file needs the machine to itself. A nightly file can use every core or most of the memory. */
export function runsAlone(path: string): boolean {
  const tier = tierOf(path);
  return tier === 'nightly' || (tier === 'release' && NEED_IDLE_MACHINE.some((pattern) => pattern.test(path)));
}

/** Divides files among processes. Neighbours of one tier and subsystem share a process, so that it loads the product once. */
export function shareProcesses(paths: readonly string[]): string[][] {
  const processes: string[][] = [];
  const kindOf = (path: string): string => (canShare(path) ? `${tierOf(path)} ${path.split('/')[1]}` : path);
  for (const path of paths) {
    const last = processes.findLast(([first = '']) => kindOf(first) === kindOf(path));
    const filesMax = tierOf(path) === 'fast' ? Infinity : INTEGRATION_FILES_PER_PROCESS;
    if (last !== undefined && last.length < filesMax) last.push(path);
    else processes.push([path]);
  }
  return processes;
}

function canShare(path: string): boolean {
  if (tierOf(path) === 'integration') return !NEED_OWN_PROCESS.some((pattern) => pattern.test(path));
  return tierOf(path) === 'fast';
}

/** Returns the modules of `test/` that a file imports, directly or through one another. */
function helpersOf(path: string): string[] {
  const modules = new Set([path]);
  for (const module of modules) {
    for (const [, specifier = ''] of readFileSync(module, 'utf8').matchAll(/(?: from|^import) '(\.[^']+\.ts)';$/gm)) {
      const imported = join(dirname(module), specifier);
      if (imported.startsWith('test/') && existsSync(imported)) modules.add(imported);
    }
  }
  return [...modules].slice(1);
}
