/** Tests the diagnosis as a pure function. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type ErrorCode, ZkraftError } from '../../src/common/index.ts';
import { diagnose, type GatewayFacts } from '../../src/gateway/diagnosis.ts';
import type { HealthFacts, PublishedStatus, ServiceFacts, Symptoms, WorkerStatus } from '../../src/store/index.ts';
import { sampleWorker } from '../support/store-samples.ts';

const DAY_MS = 86_400_000;
const NAMES = ['a', 'b', 'c'];
const MERKLE = { id: 'merkle-8', owner: '', isSingleParty: true, isSuspended: false };

interface Changes extends Partial<HealthFacts>, Partial<GatewayFacts> {
  /** Changes to the reports of the coordinators a (the leader), b and c, and of the gateway g. */
  readonly reports?: Readonly<Record<string, Partial<ServiceFacts>>>;
  readonly workers?: readonly Partial<WorkerStatus>[];
  readonly inactive?: string;
  readonly voters?: readonly string[];
  readonly published?: Partial<PublishedStatus>;
}

/** Diagnoses a healthy network with some changes. */
function problemsOf(
  { reports = {}, workers = [{}], inactive, voters = NAMES, published, ...changes }: Changes,
  isAdmin = true,
) {
  const active = { state: 'active', liveness: 'active', drained: false, unschedulable_reason: null } as const;
  const all = {
    ...{ nowMs: 0, allowsSingleParty: true, keyProvider: undefined, keyError: undefined },
    ...{ awaitsStandby: false },
    ...{
      hasLeader: true,
      capacity: ['merkle'],
      hasCircuit: true,
      circuits: [MERKLE],
      treeShapes: [],
      damagedFiles: [],
    },
    services: [...NAMES, 'g'].map((name) => ({
      role: name === 'g' ? ('gateway' as const) : ('coordinator' as const),
      ...{ name, address: `${name}:9090`, isLeader: name === 'a', certificates: [], ageMs: 0, skewMs: 0 },
      ...{ version: '1.0.0', peers: voters },
      ...reports[name],
    })),
    status: {
      ...{ leader: 'a', term: 1, worker_count: workers.length, steady_ms: 0, symptoms: {}, backend_problems: [] },
      ended_count: 0,
      members: voters.map((name) => ({
        ...{ name, role: 'voter' as const, is_leader: name === 'a', is_active: name !== inactive },
        ...{ lag_entries: 0, raft_address: '' },
      })),
      workers: workers.map((fields, i) => sampleWorker(`w${i}`, { ...active, ...fields })),
      ...published,
    },
    ...changes,
  };
  return diagnose(all, all, isAdmin);
}

const expiring = (days: number, setting = 'tls.cert_file', isCa = false) => ({
  certificates: [{ setting, isCa, expiresAtMs: days * DAY_MS }],
});
const silent = { ageMs: 3_600_000 };
const fast = { skewMs: 90_000 };
const full = { isDiskFull: true };
const exited = (code: ErrorCode, message: string, atMs = 0) => ({
  ...silent,
  exit: { at: new Date(atMs).toISOString(), code, message },
});
const stopped = exited('disk_full', 'no space');
const corrupt = exited('log_corrupt', 'it is damaged');
const showing = (symptoms: Symptoms) => ({ published: { symptoms } });
const backend = (problem: 'test_failed' | 'gpu_stopped') => ({
  published: { backend_problems: [{ worker_id: 'w9', problem }] },
});
const AGE = { id: 'age', owner: 'acme' };
const damaged = (fields: Partial<HealthFacts['damagedFiles'][number]>) => ({
  damagedFiles: [{ id: 'merkle-4', owner: '', file: 'zkey', version: 'ab', isVerified: false, ...fields }],
});
const DELAYED = { task_id: 't', worker_id: 'w0', ms: 61_000 };
const ATTEMPTS = { failures: 5, code: 'disk_full', circuit: AGE, task_id: 't', worker_id: 'w0' };
const LOST = { ...ATTEMPTS, failures: 1, code: 'lease_expired' };
const unserved = { capacity: [], workers: [] };
const due = new Date(DAY_MS).toISOString();

const FORMING = NAMES.map((name) => ({
  ...{ name, role: name === 'c' ? ('learner' as const) : ('voter' as const) },
  ...{ is_leader: name === 'a', is_active: true, lag_entries: 0, raft_address: '' },
}));

const HEALTHY: Readonly<Record<string, Changes>> = {
  'nothing changed': {},
  'an administrator has taken workers out': {
    workers: [{ state: 'drained' }, { state: 'quarantined', bad_proofs: 0 }, {}],
  },
  'a removed coordinator still runs': { voters: ['a', 'b'], reports: { c: { peers: NAMES, isDiskFull: true } } },
  'a gateway that is gone ran another release': { reports: { g: { ...silent, version: '0.9.0' } } },
  'a second copy of a running gateway has exited': { reports: { g: { ...stopped, ageMs: 0 } } },
  'a gateway exited an hour ago': { nowMs: 3_600_000, reports: { g: stopped } },
  'the database has just returned': { published: { steady_ms: 1_000 }, reports: { b: silent } },
  'the first leader has yet to promote a learner': { published: { steady_ms: 1_000, members: FORMING } },
  'a certificate has 31 days left': { reports: { a: expiring(31) } },
  'a gateway that is gone had an expired certificate': { reports: { g: { ...silent, ...expiring(-1) } } },
  'a worker that is gone has an old certificate': {
    workers: [
      {},
      ...(['unregistered', 'dead', 'stopped'] as const).map((liveness) => ({ liveness, certificate_expires_at: due })),
    ],
  },
  'a clock is wrong by less than a minute, or was wrong long ago': {
    reports: { a: { skewMs: 59_000 }, b: { ...fast, ...silent } },
  },
  'keys for a tree exist or come on demand': {
    keyProvider: { hasAllDepths: false, describe: () => undefined },
    treeShapes: [8, 9].map((depth) => ({ depth, isSparse: depth === 9 })),
  },
};
for (const [title, changes] of Object.entries(HEALTHY)) {
  test(`no problem: ${title}`, () => assert.deepEqual(problemsOf(changes), []));
}

const CASES: readonly (readonly [expected: string, text: RegExp, Changes])[] = [
  [
    'error no_majority',
    /b and c \(2 of 3\) stopped.*Start b and c/,
    { hasLeader: false, reports: { b: silent, c: silent } },
  ],
  [
    'error no_majority',
    /2 of 3 coordinators can reach.*wait\. Check.*Raft port/,
    { hasLeader: false, reports: { c: silent } },
  ],
  [
    'error coordinator_no_database',
    /follow a, but.*PostgreSQL/,
    { hasLeader: false, reports: { a: silent, b: { leader: 'a' } } },
  ],
  [
    'error coordinator_no_database',
    /a, reports: an older copy/,
    { hasLeader: false, reports: { a: { error: 'an older copy' } } },
  ],
  [
    'warning coordinator_no_database',
    /contact with b, but/,
    { published: { steady_ms: 30_000 }, reports: { b: silent } },
  ],
  ['warning coordinator_not_voter', /not include c,/, { published: { steady_ms: 30_000, members: FORMING } }],
  [
    'warning coordinator_not_voter',
    /not include c,.*No further coordinator/,
    { voters: ['a', 'b'], reports: { b: { peers: NAMES } } },
  ],
  [
    'warning coordinator_unreachable',
    /1 more coordinator can be lost.*Start e/,
    { voters: [...NAMES, 'd', 'e'], inactive: 'e' },
  ],
  ['warning disk_full', /directory of c has.*No further coordinator/, { reports: { c: full } }],
  ['error disk_full', /of b and c has/, { reports: { b: full, c: full }, ...showing({ unassigned: DELAYED }) }],
  [
    'warning coordinator_unreachable',
    /c exited at 1970-01-01T00:00:00Z: no space\. No further.*systemctl/,
    { inactive: 'c', reports: { c: stopped } },
  ],
  ['error no_majority', /a exited at .*: no space/, { hasLeader: false, reports: { a: stopped, b: silent } }],
  ['error no_majority', /yet\. coordinator a exited at/, { hasLeader: false, status: null, reports: { a: stopped } }],
  [
    'warning coordinator_unreachable',
    /no space.*zkraft cluster status --dir \/d$/,
    { inactive: 'c', reports: { c: stopped }, clusterDir: '/d' },
  ],
  [
    'warning coordinator_unreachable',
    /damaged.*remove-peer c --config SETTINGS$/,
    { inactive: 'c', reports: { c: corrupt } },
  ],
  [
    'warning coordinator_unreachable',
    /mv \/d\/c\/raft \/d\/c\/raft.19700101T000000 && zkraft admin raft remove-peer c --dir \/d$/,
    { inactive: 'c', reports: { c: corrupt }, clusterDir: '/d' },
  ],
  [
    'error no_majority',
    /mv \/d\/a\/raft .* release-database --force-new-cluster --dir \/d$/,
    { hasLeader: false, voters: ['a'], reports: { a: corrupt }, clusterDir: '/d' },
  ],
  ['error no_majority', /loss of a majority.*recover.md. $/, { hasLeader: false, reports: { a: corrupt, b: corrupt } }],
  ['error no_majority', /damaged.*Start b\./, { hasLeader: false, reports: { a: corrupt, b: silent } }],
  ['warning gateway_unavailable', /gateway g exited at .*: no space/, { reports: { g: stopped } }],
  [
    'error database_unavailable',
    /synchronous standby/,
    { hasLeader: false, awaitsStandby: true, reports: { a: silent, b: silent } },
  ],
  ['error disk_full', /of a has/, { ...unserved, voters: ['a'], reports: { a: full } }],
  ['error disk_full', /of a, b and c has/, { hasLeader: false, reports: { a: full, b: full, c: full } }],
  [
    'warning mixed_releases',
    /1.1.0 runs on coordinator b and gateway g\./,
    { reports: { b: { version: '1.1.0' }, g: { version: '1.1.0' } } },
  ],
  ['warning submissions_failing', /gateway g was: no privilege/, { reports: { g: { error: 'no privilege' } } }],
  ['error no_worker', /w9 failed a test proof.*restart the worker. $/, { ...unserved, ...backend('test_failed') }],
  ['warning worker_test_failed', /w9 failed a test proof/, backend('test_failed')],
  ['warning gpu_stopped', /w9 must prove on CPU/, backend('gpu_stopped')],
  ['warning worker_excluded', /w0 \(ejected\).*show w0$/, { workers: [{ state: 'ejected' }, {}] }],
  ['error tasks_stalled', /61 s, although w0 is free.*unknown/, showing({ unassigned: DELAYED })],
  [
    'error tasks_stalled',
    /cannot verify proofs No key\./,
    showing({ failing_step: { step: 'verification', error: 'no key' }, failing_network: ATTEMPTS }),
  ],
  ['warning tasks_stalled', /assigned to w0 61 s ago/, showing({ unstarted: DELAYED })],
  [
    'error attempts_failing',
    /on w0, with disk_full. The disk is full.* zkraft admin tasks show t$/,
    showing({ failing_network: ATTEMPTS, failing_circuits: [ATTEMPTS] }),
  ],
  ['warning attempts_failing', /age of the owner acme/, showing({ failing_circuits: [ATTEMPTS] })],
  ['warning attempts_failing', /^A worker was lost(?!.*cause can be)/, showing({ failing_circuits: [LOST] })],
  ['warning attempts_failing', /^A circuit's.*cause can be/, showing({ failing_circuits: [{ ...LOST, failures: 3 }] })],
  [
    'warning attempts_failing',
    /^A worker was lost/,
    showing({ failing_circuits: [{ ...LOST, failures: 3, circuit: { id: 'merkle-8', owner: '' } }] }),
  ],
  ['warning network_saturated', /faster than the leader verifies/, showing({ saturated: 'verification' })],
  ['warning tasks_unschedulable', /the 3 MiB/, showing({ unschedulable: [{ circuit: AGE, needed_bytes: 3e6 }] })],
  [
    'warning no_circuit_key',
    /key of the owner acme.*set-key age/,
    { allowsSingleParty: false, circuits: [{ ...MERKLE, ...AGE }] },
  ],
  [
    'error circuit_suspended',
    /key of the owner acme.*resume age$/,
    { hasCircuit: false, circuits: [{ ...MERKLE, ...AGE, isSuspended: true }] },
  ],
  [
    'warning circuit_file_damaged',
    /zkey file of age.*key of the owner acme.*add age --zkey FILE --wasm FILE --stage$/,
    damaged(AGE),
  ],
  ['warning circuit_file_damaged', /setup --circuit merkle-4 --publish/, damaged({ file: 'wasm', isVerified: true })],
  ['warning circuit_file_damaged', /set-key merkle-4 .* --stage$/, damaged({ isVerified: true })],
  ['error no_majority', /No leader has used.*another cluster/, { hasLeader: false, status: null, capacity: [] }],
  ['warning coordinator_unreachable', /cannot reach b\..*Check the Raft port/, { inactive: 'b' }],
  ['error no_worker', /zkraft worker --worker-coordinator-address a:9090$/, unserved],
  [
    'error no_worker',
    /workers invite$/,
    { ...unserved, reports: { a: expiring(99, 'coordinator.worker_ca_cert_file') } },
  ],
  [
    'error no_worker',
    /w0 \(drained\).*release w0$/,
    { capacity: [], workers: [{ state: 'drained', unschedulable_reason: 'drained' }] },
  ],
  ['warning no_worker', /No shared worker/, { capacity: ['merkle/acme'] }],
  [
    'warning invitation_quarantined',
    /release invitation.0123456789ab$/,
    { workers: [{}, { worker_id: 'invitation.0123456789ab', quarantined: true }] },
  ],
  ['error no_master_key', /by coordinator a\./, { reports: { a: { lacksMasterKey: true } } }],
  ['warning no_master_key', /by coordinator b\./, { reports: { b: { lacksMasterKey: true } } }],
  ['error no_master_key', /by this gateway\./, { keyError: new ZkraftError('encryption_key_missing', '') }],
  ['error no_circuit_key', /setup --circuit merkle-20 --publish$/, { hasCircuit: false, circuits: [] }],
  [
    'error no_circuit_key',
    /allow_single_party_keys.*set-key merkle-8/,
    { hasCircuit: false, allowsSingleParty: false },
  ],
  ['warning no_circuit_key', /--circuit merkle-sparse-9 --publish$/, { treeShapes: [{ depth: 9, isSparse: true }] }],
  ['error circuit_suspended', /resume merkle-8$/, { hasCircuit: false, circuits: [{ ...MERKLE, isSuspended: true }] }],
  [
    'warning certificate_expiring',
    /tls.cert_file of gateway g expires at 1970-01-30.*--renew$/,
    { reports: { g: expiring(29) } },
  ],
  [
    'warning certificate_expiring',
    /CA certificate in tls.ca_file of coordinator b.*--new-ca/,
    { reports: { b: expiring(1, 'tls.ca_file', true) } },
  ],
  [
    'warning certificate_expired',
    /coordinator c expired.*Also due.*coordinator a/,
    { reports: { a: expiring(1), c: { ...silent, ...expiring(-1) } } },
  ],
  ['warning certificate_expiring', /certificate of w0 expires/, { workers: [{ certificate_expires_at: due }] }],
  ['warning clock_skew', /gateway g is 90 s behind the database's/, { reports: { g: { skewMs: -90_000 } } }],
  ['warning clock_skew', /database is 90 s behind/, { reports: { a: fast, b: fast, c: fast, g: fast } }],
];
for (const [expected, text, changes] of CASES) {
  test(`${expected}: ${text.source}`, () => {
    const problems = problemsOf(changes);
    assert.deepEqual(
      problems.map(({ severity, code }) => `${severity} ${code}`),
      [expected],
    );
    assert.match(problems.map((one) => [one.summary, one.detail, one.remedy, one.command].join(' ')).join(), text);
  });
}

test('without the admin scope, a caller gets only the summaries of errors, worker problems and saturation [mutant:diagnosis-detail]', () => {
  for (const [, , changes] of CASES) {
    const problems = problemsOf(changes);
    const remedy = 'Tell the operator. With an admin key, zkraft status shows the cause and the remedy.';
    assert.deepEqual(
      problemsOf(changes, false),
      problems.flatMap(({ code, severity, summary }) =>
        severity === 'error' || ['no_worker', 'network_saturated'].includes(code)
          ? { code, severity, summary, remedy }
          : [],
      ),
    );
  }
});

test('recent deaths are one note for administrators, which names the latest and counts the others', () => {
  const latest = [{ worker_id: 'w9', ended_at: due, tasks_retried: 16 }];
  const changes = { published: { recent_deaths: { count: 700, tasks_retried: 900, latest } } };
  const [note, ...others] = problemsOf(changes);
  assert.deepEqual([note?.severity, note?.code, others], ['note', 'worker_died', []]);
  assert.match(note?.detail ?? '', new RegExp(`^w9 .*${due}.* 16 tasks .* 699 more.* 900 tasks`));
  assert.deepEqual(problemsOf(changes, false), []);
});

test('the note counts every death of a worker, and says if the count is only a lower bound', () => {
  const noteOf = (deaths: NonNullable<PublishedStatus['recent_deaths']>) =>
    problemsOf({ published: { recent_deaths: deaths } })[0];
  const latest = [{ worker_id: 'w9', ended_at: due, tasks_retried: 16, count: 4 }];
  const loop = noteOf({ count: 4, workers: 1, tasks_retried: 16, latest });
  assert.match(
    `${loop?.summary}: ${loop?.detail}`,
    new RegExp(`^1 worker .* 4 times .*: w9 .* 4 times.*${due}[^.]*\\.$`),
  );
  const unlisted = noteOf({ count: 1_000, workers: 7, is_partial: true, tasks_retried: 0, latest: [] });
  assert.match(unlisted?.summary ?? '', /^7 workers .* at least 1000 times/);
  assert.equal(unlisted?.command ?? null, null);
});
