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

/** Files that inject faults or floods. On a busy machine, a healthy process would miss its deadlines too. */
const INJECTS_FAULTS = /^test\/(backup|console|hostile|raft\/processes|scenarios|worker)\/|^test\/package\/hosts\./;

export function tierOf(path: string): Tier {
  return TIERS.find((tier) => path.endsWith(`.${tier}.test.ts`)) ?? 'fast';
}

/** Returns whether a run of `tier` includes a file. A nightly run also repeats every file that has a full size. */
export function isIncluded(path: string, tier: Tier): boolean {
  return tierOf(path) === tier || (tier === 'nightly' && hasFullSize(path));
}

/** Returns whether a file needs the machine to itself. A nightly file can use every core or most of the memory. */
export function runsAlone(path: string): boolean {
  const tier = tierOf(path);
  return tier === 'nightly' || (tier === 'release' && INJECTS_FAULTS.test(path));
}

/** Returns whether a file imports support/scale.ts, directly or through other modules of `test/`. */
function hasFullSize(path: string): boolean {
  const modules = new Set([path]);
  for (const module of modules) {
    for (const [, specifier = ''] of readFileSync(module, 'utf8').matchAll(/ from '(\.[^']+\.ts)';$/gm)) {
      const imported = join(dirname(module), specifier);
      if (imported.startsWith('test/') && existsSync(imported)) modules.add(imported);
    }
  }
  return modules.has('test/support/scale.ts');
}
