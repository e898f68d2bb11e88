/** The groups of the long tier. See test/README.md. */
import { readFileSync } from 'node:fs';
import { readDurations } from './durations.ts';
import { listTestFiles } from './run-file.ts';

export interface Group {
  readonly name: string;
  /** Matches paths below `test/`. A file belongs to the first group that matches. */
  readonly paths: RegExp;
  /** The optional dependencies that its tests use, besides PostgreSQL. */
  readonly needs: readonly string[];
  /** Files that run at the same time. Only tests that mostly compute on one thread and have no deadlines share cores. */
  readonly jobs?: number;
  /** Why GitHub's hosted runners cannot run the group. */
  readonly notHosted?: string;
}

export const GROUP_MINUTES_MAX = 30;

export const GROUPS: readonly Group[] = [
  { name: 'mutants', paths: /^mutation\//, needs: [] },
  {
    name: 'containers',
    paths: /^docker\//,
    needs: ['Podman', 'Compose', 'Kubernetes', 'Helm'],
    notHosted: 'needs root on a host with cgroup v1',
  },
  { name: 'bundlers', paths: /^package\/(bundlers|runtimes)|drop-in-browser/, needs: ['browser', 'npm registry'] },
  { name: 'package', paths: /^(package|readme)\//, needs: ['browser', 'network namespaces', 'npm registry'] },
  { name: 'gpu', paths: /gpu/, needs: ['browser', 'GPU', 'C compiler'] },
  { name: 'raft', paths: /^raft\//, needs: ['openssl', 'strace'] },
  {
    name: 'setup',
    paths: /^prover\/(circuits|setup|validation|witness)\/|^cli\/(ceremony|circom|witnesses)/,
    needs: ['npm registry'],
    jobs: 2,
  },
  { name: 'prover', paths: /^(prover|endurance)\//, needs: ['browser', 'npm registry', 'Debian archive'], jobs: 2 },
  { name: 'client', paths: /^client\/|^cli\/job|^scenarios\/(follow|large-job)/, needs: ['npm registry'] },
  { name: 'trees', paths: /^(cli|gateway|scenarios)\/.*(tree|transition|key-proofs)/, needs: [] },
  {
    name: 'circuits',
    paths: /^(hostile|scenarios)\/.*(circuit|semaphore|mappings)/,
    needs: ['browser', 'S3 server', 'npm registry'],
  },
  {
    name: 'database',
    paths: /^(backup|gateway|store)\/|database|postgres|^scenarios\/certificate-expiry/,
    needs: ['browser', 'PgBouncer', 'S3 server', 'micromamba', 'root'],
  },
  { name: 'faults', paths: /^scenarios\//, needs: [] },
  { name: 'coordinator', paths: /^(coordinator|hostile|soak|worker)\//, needs: [] },
  { name: 'commands', paths: /^/, needs: ['browser', 'Firefox and WebKit', 'openssl'] },
];

/** Returns the files of the long tier: the long tests, and the other tests that have a full size. */
export function listLongFiles(): string[] {
  const hasFullSize = (path: string) => /^import .*\/(scale|fast-check)\.ts';$/m.test(readFileSync(path, 'utf8'));
  return listTestFiles('.').filter((path) => path.endsWith('.long.test.ts') || hasFullSize(path));
}

export function groupOf(path: string): Group {
  return GROUPS.find(({ paths }) => paths.test(path.slice('test/'.length))) as Group;
}

/** Estimates how long the files take, `jobs` at a time. A file without a recorded duration counts as 0. */
export function minutesOf(paths: readonly string[], jobs = 1): number {
  const durations = readDurations(true);
  const seconds = paths.map((path) => durations[path] ?? 0);
  return Math.ceil(Math.max(seconds.reduce((sum, each) => sum + each, 0) / jobs, ...seconds) / 60);
}
