/** Tests that a finished proof survives outages, leader changes, transport errors, restarts and SIGKILL. */
import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, afterEach, beforeEach, describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { ZkraftError } from '../../src/common/index.ts';
import type { RegisterWorkerRequest } from '../../src/common/rpc/index.ts';
import type { Worker } from '../../src/worker/index.ts';
import { readSpoolLine, spoolKey } from '../../src/worker/spool.ts';
import { FakeClock } from '../support/fake-clock.ts';
import { FakeCoordinator, notLeader } from '../support/fake-coordinator.ts';
import {
  assignmentFor,
  fakeCircuit,
  fakeProver,
  gatedProver,
  type StartOverrides,
  startTestWorker,
} from '../support/worker-fixtures.ts';

const circuit = fakeCircuit();
const workers: Worker[] = [];
const children: ChildProcess[] = [];
const dirs: string[] = [];
let leader: FakeCoordinator;
let dir = '';

beforeEach(async () => {
  leader = await coordinator();
  dir = await mkdtemp(join(tmpdir(), 'zkraft-worker-'));
  dirs.push(dir);
});
const coordinators: FakeCoordinator[] = [];
afterEach(async () => {
  for (const child of children.splice(0)) child.kill('SIGKILL');
  await Promise.all(workers.splice(0).map((worker) => worker.abort()));
  for (const each of coordinators.splice(0)) each.stop();
});
after(() => Promise.all(dirs.map((each) => rm(each, { recursive: true, force: true }))));

async function coordinator(): Promise<FakeCoordinator> {
  const started = await FakeCoordinator.start();
  for (const [digest, blob] of circuit.blobs) started.blobs.set(digest, blob);
  coordinators.push(started);
  return started;
}

async function worker(overrides: Partial<StartOverrides> = {}): Promise<Worker> {
  const started = await startTestWorker({ coordinatorAddresses: [leader.address], flushMs: 0, ...overrides });
  workers.push(started);
  await leader.until(() => leader.streams === 1, 'the worker is registered');
  return started;
}

/** Spawns a worker process with the ID w9 and this test's coordinator and spool. */
function run(): ChildProcess {
  const script = fileURLToPath(new URL('../support/worker-child.js', import.meta.url));
  const child = spawn(process.execPath, [script, 'w9', leader.address, dir], { stdio: 'inherit' });
  children.push(child);
  return child;
}

/** Counts the pending proofs in a worker's spool files. */
async function spooled(id = 'w1'): Promise<number> {
  const directory = join(dir, `worker-${id}`);
  const read = async (name: string): Promise<string> => await readFile(join(directory, name), 'utf8').catch(() => '');
  const texts = await Promise.all((await readdir(directory)).map(read));
  const pending = new Set<string>();
  for (const line of texts.flatMap((text) => text.split('\n').map(readSpoolLine))) {
    if (line?.pending !== undefined) pending.add(spoolKey(line.pending));
    if (line?.removed !== undefined) pending.delete(line.removed);
  }
  return pending.size;
}

async function eventually(condition: () => Promise<boolean>, description: string): Promise<void> {
  const endMs = Date.now() + 60_000;
  while (!(await condition())) {
    if (Date.now() > endMs) throw new Error(`timed out waiting until ${description}`);
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
}

describe('proof reports', () => {
  it('a proof is reported after a ten-minute coordinator outage', async () => {
    const clock = new FakeClock();
    const { prover, open } = gatedProver();
    leader.heartbeatIntervalMs = 60_000;
    const started = await worker({ clock, prover, backoff: { initialMs: 100, capMs: 60_000 } });
    const assignment = { ...assignmentFor('w1', circuit), timeoutMs: 0n };
    leader.assign(assignment);
    await leader.until(() => prover.active === 1, 'proving has started');
    leader.stop();
    open();
    await leader.until(() => started.state().reportsPending === 1, 'the proof is finished');
    // Advance the fake clock by ten minutes, pausing in real time at each step so that connection attempts can fail.
    for (let s = 0; s < 600; s += 10) await clock.advance(10_000, 1);
    assert.equal(started.state().reportsPending, 1);
    await leader.start();
    await eventually(async () => {
      await clock.advance(10_000);
      return leader.completions.length > 0;
    }, 'the proof is reported');
    assert.deepEqual(leader.completions[0]?.lease, assignment.lease);
    const [, again] = leader.of<RegisterWorkerRequest>('registerWorker');
    assert.deepEqual(again?.heldLeases, [assignment.lease]);
    await leader.until(() => started.state().reportsPending === 0, 'the report is acknowledged');
  });

  it('a worker resends a proof to the next leader if the previous leader crashes before acknowledging the proof', async () => {
    const next = await coordinator();
    leader.injectFault = (name) => (name === 'reportCompletion' ? 'hang' : undefined);
    const started = await worker({ coordinatorAddresses: [leader.address, next.address] });
    const assignment = assignmentFor('w1', circuit);
    leader.assign(assignment);
    await leader.until(() => leader.completions.length === 1, 'the proof is reported');
    leader.stop();
    await next.until(() => next.completions.length === 1, 'the next leader receives the proof');
    assert.deepEqual(next.completions[0]?.lease, assignment.lease);
    assert.deepEqual(next.of<RegisterWorkerRequest>('registerWorker')[0]?.heldLeases, [assignment.lease]);
    await next.until(() => started.state().reportsPending === 0, 'the report is acknowledged');
  });

  it('a proof is resent after the task stream ends with a non-retryable error', async () => {
    leader.injectFault = (name) => (name === 'reportCompletion' ? 'hang' : undefined);
    const started = await worker();
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.completions.length === 1, 'the proof is reported');
    leader.injectFault = () => undefined;
    leader.endStreams(new ZkraftError('foreign_cluster', 'the database belongs to another cluster'));
    await leader.until(() => leader.completions.length === 2, 'the proof is reported again');
    await leader.until(() => started.state().reportsPending === 0, 'the report is acknowledged');
  });

  it('a proof is resent to the new leader after a redirect', async () => {
    const next = await coordinator();
    leader.injectFault = (name) => (name === 'reportCompletion' ? notLeader(next.address) : undefined);
    await worker();
    leader.assign(assignmentFor('w1', circuit));
    await next.until(() => next.completions.length === 1, 'the next leader receives the proof');
    assert.equal(next.completions[0]?.sessionId, 1n);
  });

  it('a proof is resent after transient, authentication and transport errors', async () => {
    const faults = [
      new ZkraftError('overloaded', 'busy'),
      new ZkraftError('no_leader', 'election'),
      new ZkraftError('outcome_unknown', 'deposed meanwhile'),
      new ZkraftError('database_unavailable', 'unavailable'),
      new ZkraftError('unauthenticated', 'token'),
      new ZkraftError('internal', 'fault'),
      Object.assign(new Error('proxy'), { code: 3, details: 'from a proxy' }),
      Object.assign(new Error('proxy'), { code: 12, details: 'no such method' }),
    ];
    leader.injectFault = (name) => (name === 'reportCompletion' ? faults.shift() : undefined);
    const started = await worker();
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.completions.length === 9, 'the report is sent nine times');
    await leader.until(() => started.state().reportsPending === 0, 'the report is acknowledged');
  });

  for (const code of ['stale_lease', 'proof_invalid', 'task_cancelled'] as const) {
    it(`a proof rejected with ${code} is discarded and not resent`, async () => {
      leader.injectFault = (name) => (name === 'reportCompletion' ? new ZkraftError(code, 'no') : undefined);
      const started = await worker({ spoolDir: dir });
      leader.assign(assignmentFor('w1', circuit));
      await leader.until(() => leader.completions.length === 1, 'the proof is reported');
      await leader.until(() => started.state().reportsPending === 0, 'the report is discarded');
      const before = leader.heartbeats.length;
      await leader.until(() => leader.heartbeats.length > before + 2, 'more heartbeats arrive');
      assert.equal(leader.completions.length, 1);
      await eventually(async () => (await spooled()) === 0, 'the spool is empty');
      assert.deepEqual(leader.heartbeats.at(-1)?.heldLeases, []);
    });
  }

  it('a worker keeps resending a finished proof even after a heartbeat response tells it to drop the lease', async () => {
    let rejecting = true;
    leader.injectFault = (name) =>
      name === 'reportCompletion' && rejecting ? new ZkraftError('overloaded', 'busy') : undefined;
    await worker();
    const { lease, ...assignment } = assignmentFor('w1', circuit);
    leader.assign(assignment);
    await leader.until(() => leader.completions.length > 0, 'the proof is reported');
    leader.drop = [lease];
    const before = leader.heartbeats.length;
    await leader.until(() => leader.heartbeats.length > before + 2, 'more heartbeats arrive');
    rejecting = false;
    const sent = leader.completions.length;
    await leader.until(() => leader.completions.length > sent, 'the proof is reported again');
  });

  it('heartbeats list the lease of an unacknowledged proof', async () => {
    leader.injectFault = (name) => (name === 'reportCompletion' ? new ZkraftError('overloaded', 'busy') : undefined);
    await worker();
    const assignment = assignmentFor('w1', circuit);
    leader.assign(assignment);
    await leader.until(() => leader.completions.length > 1, 'the proof is reported');
    const before = leader.heartbeats.length;
    await leader.until(() => leader.heartbeats.length > before + 1, 'more heartbeats arrive');
    assert.deepEqual(leader.heartbeats.at(-1)?.heldLeases, [assignment.lease]);
  });

  it('unacknowledged proofs do not occupy slots or cause listener leak warnings', async () => {
    const warnings: string[] = [];
    const recordWarning = ({ name }: Error): void => void warnings.push(name);
    process.on('warning', recordWarning);
    leader.injectFault = (name) => (name === 'reportCompletion' ? new ZkraftError('overloaded', 'busy') : undefined);
    const started = await worker({ concurrency: 1 });
    for (let i = 0; i < 15; i += 1) leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => started.state().reportsPending === 15, 'all tasks are proved');
    await leader.until(() => leader.completions.length > 30, 'the reports are being retried');
    leader.injectFault = () => undefined;
    await leader.until(() => started.state().reportsPending === 0, 'all reports are acknowledged');
    process.off('warning', recordWarning);
    assert.deepEqual(warnings, []);
  });
});

describe('failure reports', () => {
  it('a worker resends a failure report until the leader acknowledges the report', async () => {
    const prover = fakeProver();
    prover.onProve = async () => {
      throw new ZkraftError('wrong_path', 'another root');
    };
    const faults = [new ZkraftError('overloaded', 'busy'), new ZkraftError('no_leader', 'election')];
    leader.injectFault = (name) => (name === 'reportFailure' ? faults.shift() : undefined);
    const started = await worker({ prover });
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.failures.length === 3, 'the report is sent three times');
    await leader.until(() => started.state().reportsPending === 0, 'the report is acknowledged');
  });
});

describe('spooling and recovery', () => {
  it('a proof stays in the spool until it is acknowledged', async () => {
    leader.injectFault = (name) => (name === 'reportCompletion' ? new ZkraftError('overloaded', 'busy') : undefined);
    const started = await worker({ spoolDir: dir });
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.completions.length > 0, 'the proof is reported');
    await eventually(async () => (await spooled()) === 1, 'the proof is spooled');
    // The spool buffers removals for up to one second. Wait longer, so that a premature removal of the proof would be
    // visible on disk.
    await new Promise((resolve) => setTimeout(resolve, 1_200));
    assert.equal(await spooled(), 1);
    leader.injectFault = () => undefined;
    await leader.until(() => started.state().reportsPending === 0, 'the report is acknowledged');
    await eventually(async () => (await spooled()) === 0, 'the spool is empty');
  });

  it('a worker restarted after SIGKILL reports its spooled proofs under their original leases', async () => {
    leader.injectFault = (name) => (name === 'reportCompletion' ? new ZkraftError('overloaded', 'busy') : undefined);
    const child = run();
    await leader.until(() => leader.streams === 1, 'the child was registered');
    const assignments = [assignmentFor('w9', circuit), assignmentFor('w9', circuit), assignmentFor('w9', circuit)];
    for (const assignment of assignments) leader.assign(assignment);
    await eventually(async () => (await spooled('w9')) === 3, 'three proofs were on disk');
    const died = new Promise((resolve) => child.once('exit', resolve));
    child.kill('SIGKILL');
    await died;
    // Use a new coordinator, because the old one may still receive messages from the killed worker.
    leader = await coordinator();
    run();
    await leader.until(() => leader.completions.length === 3, 'all three were reported');
    const ids = (leases: readonly ({ taskId: string } | undefined)[]): unknown[] =>
      leases.map((lease) => lease?.taskId).sort();
    const expected = ids(assignments.map(({ lease }) => lease));
    assert.deepEqual(ids(leader.completions.map(({ lease }) => lease)), expected);
    assert.deepEqual(ids(leader.of<RegisterWorkerRequest>('registerWorker')[0]?.heldLeases ?? []), expected);
    await eventually(async () => (await spooled('w9')) === 0, 'the spool was empty');
  });

  it('a worker reports proofs spooled under another worker ID without claiming their leases', async () => {
    leader.injectFault = (name) => (name === 'reportCompletion' ? new ZkraftError('overloaded', 'busy') : undefined);
    const first = await worker({ id: 'old', spoolDir: dir });
    const assignment = assignmentFor('old', circuit);
    leader.assign(assignment);
    await leader.until(() => first.state().reportsPending === 1, 'a report was pending');
    await eventually(async () => (await spooled('old')) === 1, 'the proof was on disk');
    await first.abort();
    // Use a new coordinator, because the old one may still receive messages from the stopped worker.
    leader = await coordinator();
    const second = await startTestWorker({ id: 'new', coordinatorAddresses: [leader.address], spoolDir: dir });
    workers.push(second);
    await leader.until(() => leader.completions.length === 1, 'the proof is reported');
    assert.deepEqual(leader.completions[0]?.lease, assignment.lease);
    assert.deepEqual(leader.of<RegisterWorkerRequest>('registerWorker')[0]?.heldLeases, []);
    await eventually(async () => (await spooled('old')) === 0, 'the spool was empty');
  });

  it('a closed worker leaves no handle that keeps its process alive', async () => {
    const child = run();
    await leader.until(() => leader.streams === 1, 'the child was registered');
    leader.assign(assignmentFor('w9', circuit));
    await leader.until(() => leader.completions.length === 1, 'the proof is reported');
    const ended = new Promise((resolve) => child.once('exit', (code, signal) => resolve({ code, signal })));
    child.kill('SIGTERM');
    assert.deepEqual(await ended, { code: 0, signal: null });
  });

  it('a worker delivers a pending proof even if its spool directory is not writable', async () => {
    const started = await worker({ spoolDir: dir });
    await rm(join(dir, 'worker-w1'), { recursive: true });
    await writeFile(join(dir, 'worker-w1'), 'not a directory');
    leader.injectFault = (name) => (name === 'reportCompletion' ? new ZkraftError('overloaded', 'busy') : undefined);
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => started.state().reportsPending === 1, 'the proof is finished');
    // Wait for the failing spool write, which the worker attempts once a proof has been pending for one second.
    await new Promise((resolve) => setTimeout(resolve, 1_500));
    leader.injectFault = () => undefined;
    await leader.until(() => started.state().reportsPending === 0, 'the report is acknowledged');
  });
});
