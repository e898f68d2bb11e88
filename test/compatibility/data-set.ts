/** The layout of a release's data set. See README.md. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { PACKAGE_ROOT, sha256Hex } from '../../src/common/index.ts';
import { type CoordinatorState, encodeState } from '../../src/coordinator/state/index.ts';

export const DATA = join(PACKAGE_ROOT, 'test/compatibility/data');
/** An archive with a directory for each of the `ARCHIVED_KINDS`. */
export const NETWORKS_FILE = 'networks.tar.br';
/** An archive with the backup of one more network, which only the data sets of rc.3 and rc.4 have. */
export const BACKUP_FILE = 'network.tar.gz';
export const LOG_FILE = 'state-logs.json.br';
export const releases = (): string[] => readdirSync(DATA);

/** `zkraft dev` with either database, `zkraft cluster up`, or separate services on the backup of one of those. */
export type Kind = 'server' | 'embedded' | 'cluster' | 'backup';
export const ARCHIVED_KINDS = ['cluster', 'embedded'] as const;

/** Raft log entries from index 1 on. Each has its text and, if it was recorded, the `digestOf` the state after it. */
export type StateLog = (readonly [entry: string, digest?: string])[];

export const digestOf = (state: CoordinatorState): string => sha256Hex(encodeState(state)).slice(0, 8);

/** A request without the prefix /api/v1/, such as `['POST trees', { name: 'members' }]`. */
export type Request = readonly [line: string, body?: object, idempotencyKey?: string];

/** A request, and the fields of the release's answer that must stay the same. */
export type Exchange = readonly [Request, unknown];

/** The changes with which a recording ends that need more `fields` since rc.5, and how they are refused without them. */
export const STEPS_SINCE_RC5: readonly { request: Request; fields: object; refusal: string }[] = [
  // The key 4 was deleted earlier.
  {
    request: ['PATCH trees/sparse/entries', { set: [{ key: '4', value: '1' }], delete: ['5'] }],
    fields: { restore_members: true },
    refusal: 'change_restores_members',
  },
  // A duplicate that is older than an unfinished sync does not keep it from ending.
  {
    request: ['POST trees/repeats/leaves', { leaves: ['8'], syncing: false }],
    fields: { sync_base: 1, expected_version: 2 },
    refusal: 'tree_syncing',
  },
];

/** The fields that zkraft's answers have in common with the tests. */
export interface Answer {
  readonly task_id: string;
  readonly status: string;
  readonly [field: string]: unknown;
}

/** The contents of a network's expected.json. `BACKUP_FILE` has none of the optional fields. */
export interface Expected {
  readonly apiKey: string;
  readonly revokedKey: string;
  readonly webhook: { readonly id: string; readonly secret: string };
  /** In order, because the last ones change trees. */
  readonly exchanges: readonly Exchange[];
  /** The public signals of each task that was unfinished, in the order of its proofs. */
  readonly unfinished: Readonly<Record<string, readonly (readonly string[])[]>>;
  /** The requests that had an idempotency key, with their first answers. */
  readonly retries?: readonly Exchange[];
  /** The directory, first port and time of the recording. */
  readonly origin?: { readonly dir: string; readonly firstPort: number; readonly atMs: number };
  /** The ID of a cluster's joined worker. */
  readonly workerId?: string;
  /** What `zkraft calldata --json` printed for each directory of a cluster's `proofs` that has a proof.json. */
  readonly calldata?: Readonly<Record<string, unknown>>;
}

/** The command of the finished job. */
export const JOB = 'submit --circuit area --template template.json --rows rows.csv --out job';

/** The job that was killed after the first of its batches. Each row has the public signal `2 * width`. */
export const KILLED_JOB = {
  command: 'submit --circuit area --template template.json --rows widths.csv --metadata job=killed --out killed-job',
  widths: [30, 31, 32, 33, 34, 35],
  batchRows: 2,
  batches: 'GET submissions?metadata.job=killed',
  results: 'killed-job/results.jsonl',
} as const;

const PROVE = 'prove --data-dir network --leaves leaves.txt --depth 1 --threads 1';

/** The results in a cluster's `proofs`: each directory, the command that writes it, and its number of proofs. */
export const SAVED_PROOFS = [
  ['proofs/task', 'submit --tree members --index 0', 1],
  ['proofs/batch', 'submit --tree members --indices 0,1', 2],
  ['proofs/local', `${PROVE} --index 1`, 1],
  ['proofs/local-batch', `${PROVE} --indices all`, 2],
  ['proofs/bundle', `${PROVE} --indices all --bundle`, 2],
] as const;

export const calldataCommand = (dir: string): string =>
  `calldata --proof ${dir}/proof.json --public ${dir}/public.json --json`;

/** The commands that write a cluster's `hosts` and `secrets`, and that update them when they are repeated. */
export const INIT_COMMANDS = {
  hosts: 'cluster init --hosts 127.0.0.1 --database-url postgresql://zkraft@127.0.0.1/zkraft --out hosts --json',
  secrets: 'cluster init --containers --out secrets --json',
} as const;
