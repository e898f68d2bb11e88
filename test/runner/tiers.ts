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
export const CPU_BUDGET_SECONDS: Partial<Record<Tier, number>> = { fast: 150, integration: 1_400, e2e: 600 };

/**
 * The release files that inject faults or floods, or start several networks, by the start of their paths. On a busy
 * machine, a healthy process would miss its deadlines too.
 */
const NEED_IDLE_MACHINE = [
  'test/backup/',
  'test/console/outages.',
  'test/dev/cluster.',
  'test/dev/databases.',
  'test/hostile/',
  'test/package/hosts.',
  'test/package/testing.',
  'test/raft/processes/',
  'test/scenarios/',
  'test/worker/',
];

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
  return tier === 'nightly' || (tier === 'release' && NEED_IDLE_MACHINE.some((start) => path.startsWith(start)));
}

/**
 * Returns the files that each process runs, by the name under which it is reported. Loading would be a third of the fast
 * tier's time, so the fast files of a subsystem share a process, which is named after their directory.
 */
export function processesOf(paths: readonly string[]): Map<string, string[]> {
  const sharing = paths.filter(canShareProcess);
  const directoryOf = (path: string): string => `${path.split('/', 2).join('/')}/`;
  const processes = new Map<string, string[]>();
  for (const path of paths) {
    const neighbours = sharing.filter((other) => directoryOf(other) === directoryOf(path));
    if (neighbours.includes(path) && neighbours.length > 1) processes.set(directoryOf(path), neighbours);
    else processes.set(path, [path]);
  }
  return processes;
}

/** A helper is loaded once in a process, so its top-level hooks would apply only to the first file that imports it. */
function canShareProcess(path: string): boolean {
  const hasHooks = (helper: string): boolean => /^(before|after)(Each)?\(/m.test(readFileSync(helper, 'utf8'));
  return tierOf(path) === 'fast' && !helpersOf(path).some(hasHooks);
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
