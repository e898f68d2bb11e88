/** Tests the diagnosis as a pure function. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ZkraftError } from '../../src/common/index.ts';
import { diagnose, type GatewayFacts } from '../../src/gateway/diagnosis.ts';
import type { HealthFacts, ServiceFacts, WorkerStatus } from '../../src/store/index.ts';
import { sampleWorker } from '../support/store-samples.ts';

const DAY_MS = 86_400_000;
const NAMES = ['a', 'b', 'c'];
const MERKLE = { id: 'merkle-8', isSingleParty: true, isSuspended: false };

interface Changes extends Partial<HealthFacts>, Partial<GatewayFacts> {
  /** Changes to the reports of the coordinators a (the leader), b and c, and of the gateway g. */
  readonly reports?: Readonly<Record<string, Partial<ServiceFacts>>>;
  readonly workers?: readonly Partial<WorkerStatus>[];
  readonly inactive?: string;
}

/** Diagnoses a healthy network with some changes. */
function problemsOf({ reports = {}, workers = [{}], inactive, ...changes }: Changes, isAdmin = true) {
  const active = { state: 'active', liveness: 'active', drained: false, unschedulable_reason: null } as const;
  const all = {
    ...{ nowMs: 0, allowsSingleParty: true, providesKeys: false, keyError: undefined },
    ...{ hasLeader: true, capacity: ['merkle'], hasCircuit: true, builtIn: [MERKLE], treeShapes: [] },
    services: [...NAMES, 'g'].map((name) => ({
      role: name === 'g' ? ('gateway' as const) : ('coordinator' as const),
      ...{ name, address: `${name}:9090`, isLeader: name === 'a', certificates: [], ageMs: 0, skewMs: 0 },
      ...reports[name],
    })),
    status: {
      ...{ leader: 'a', term: 1, worker_count: workers.length },
      members: NAMES.map((name) => ({
        ...{ name, role: 'voter' as const, is_leader: name === 'a', is_active: name !== inactive },
        ...{ lag_entries: 0, raft_address: '' },
      })),
      workers: workers.map((fields, i) => sampleWorker(`w${i}`, { ...active, ...fields })),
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
const unserved = { capacity: [], workers: [] };
const due = new Date(DAY_MS).toISOString();

const HEALTHY: Readonly<Record<string, Changes>> = {
  'nothing changed': {},
  'one of two workers is ejected': { workers: [{ state: 'ejected' }, {}] },
  'a certificate has 31 days left': { reports: { a: expiring(31) } },
  'a gateway that is gone had an expired certificate': { reports: { g: { ...silent, ...expiring(-1) } } },
  'a worker that is gone has an old certificate': {
    workers: [{}, { liveness: 'unregistered', certificate_expires_at: due }],
  },
  'a clock is wrong by less than a minute, or was wrong long ago': {
    reports: { a: { skewMs: 59_000 }, b: { ...fast, ...silent } },
  },
  'keys for a tree exist or come on demand': {
    providesKeys: true,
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
  ['error no_majority', /last leader, a, still runs.*PostgreSQL/, { hasLeader: false, reports: { a: silent } }],
  ['error no_majority', /No leader has used.*another cluster/, { hasLeader: false, status: null, capacity: [] }],
  ['warning coordinator_unreachable', /cannot reach b\./, { inactive: 'b' }],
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
  ['error no_circuit_key', /setup --circuit merkle-20 --publish$/, { hasCircuit: false, builtIn: [] }],
  [
    'error no_circuit_key',
    /allow_single_party_keys.*set-key merkle-8/,
    { hasCircuit: false, allowsSingleParty: false },
  ],
  ['warning no_circuit_key', /--circuit merkle-sparse-9 --publish$/, { treeShapes: [{ depth: 9, isSparse: true }] }],
  ['error circuit_suspended', /resume merkle-8$/, { hasCircuit: false, builtIn: [{ ...MERKLE, isSuspended: true }] }],
  [
    'warning certificate_expiring',
    /tls.cert_file of gateway g expires at 1970-01-30.*--renew$/,
    { reports: { g: expiring(29) } },
  ],
  [
    'warning certificate_expiring',
    /CA certificate in tls.ca_file of coordinator b.*Create a new CA/,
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

test('without the admin scope, a caller gets only the summaries of errors and of worker problems [mutant:diagnosis-detail]', () => {
  for (const [, , changes] of CASES) {
    const problems = problemsOf(changes);
    const remedy = 'Tell the operator. With an admin key, zkraft status shows the cause and the remedy.';
    assert.deepEqual(
      problemsOf(changes, false),
      problems.flatMap(({ code, severity, summary }) =>
        severity === 'error' || code === 'no_worker' ? { code, severity, summary, remedy } : [],
      ),
    );
  }
});
