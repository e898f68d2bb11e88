/** Leader discovery and reconnection, with coordinators that are down, deposed or misbehaving. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Metadata, status } from '@grpc/grpc-js';
import { fromHex, sha256Hex, toHex, ZkraftError } from '../../src/common/index.ts';
import type { FetchArtifactRequest, Lease, RegisterWorkerRequest } from '../../src/common/rpc/index.ts';
import { encodeManifest, parseManifest } from '../../src/prover/internal.ts';
import type { Prover } from '../../src/prover/types.ts';
import { type Clock, systemClock } from '../../src/worker/clock.ts';
import { useEgressProxy } from '../support/egress-proxy.ts';
import { FakeClock } from '../support/fake-clock.ts';
import { type FakeCoordinator, notLeader } from '../support/fake-coordinator.ts';
import { until } from '../support/polling.ts';
import {
  assignmentFor,
  type FakeCircuit,
  fakeCircuit,
  fakeProver,
  gate,
  gatedProver,
  memoryArtifacts,
  type StartOverrides,
  startTestWorker,
} from '../support/worker-fixtures.ts';
import { circuit, coordinator, coordinatorWithCircuit, startWorker } from './support.ts';

const worker = (overrides: StartOverrides) => startWorker({ 'worker.drain_timeout': 0, flushMs: 0, ...overrides });

/**
 * Starts a worker whose backoff has no jitter, and returns an array that collects the worker's reconnect delays in
 * milliseconds. Any non-zero timer shorter than the heartbeat interval is taken to be a reconnect delay.
 */
async function recordBackoff(leader: FakeCoordinator): Promise<number[]> {
  const delays: number[] = [];
  const clock: Clock = {
    ...systemClock,
    after: (ms, wake) => {
      if (ms > 0 && ms < leader.heartbeatIntervalMs) delays.push(ms);
      return systemClock.after(ms, wake);
    },
  };
  await worker({
    coordinatorAddresses: [leader.address],
    clock,
    random: () => 1,
    backoff: { initialMs: 2, capMs: 16 },
  });
  return delays;
}

describe('leader discovery', () => {
  it('a worker registers with its capabilities and token, opens a task stream and sends heartbeats', async () => {
    const leader = await coordinator();
    await worker({
      coordinatorAddresses: [leader.address],
      concurrency: 3,
      hostName: 'host-a',
      access: () => ({ workerToken: 'secret' }),
    });
    await leader.until(() => leader.heartbeats.length >= 3 && leader.streams === 1, 'heartbeats arrive');
    const [registration] = leader.of<RegisterWorkerRequest>('registerWorker');
    assert.equal(registration?.workerId, 'w1');
    assert.equal(registration?.slots, 3);
    assert.equal(registration?.host, 'host-a');
    assert.deepEqual(registration?.backends, [{ name: 'snarkjs', device: '' }]);
    assert.ok(leader.heartbeats.every(({ sessionId, draining }) => sessionId === 1n && !draining));
    assert.ok(leader.calls.every(({ metadata }) => metadata.get('authorization')[0] === 'Bearer secret'));
  });

  it('a worker advertises its GPU when it registers', async () => {
    const leader = await coordinator();
    const prover = Object.assign(fakeProver(), { backend: 'webgpu', device: 'nvidia-h200, NVIDIA 570' });
    await worker({ coordinatorAddresses: [leader.address], prover });
    await leader.until(() => leader.of('registerWorker').length > 0, 'the worker is registered');
    assert.deepEqual(leader.of<RegisterWorkerRequest>('registerWorker')[0]?.backends, [
      { name: 'webgpu', device: 'nvidia-h200, NVIDIA 570' },
    ]);
  });

  it('a worker follows a redirect to a leader that is not in its address list', async () => {
    const follower = await coordinator();
    const leader = await coordinator();
    follower.injectFault = () => notLeader(leader.address);
    const started = await worker({ coordinatorAddresses: [follower.address] });
    await leader.until(() => leader.heartbeats.length > 0, 'heartbeats arrive');
    assert.equal(started.state().coordinator, leader.address);
    assert.equal(follower.of('registerWorker').length, 1);
  });

  it('a worker without TLS follows a redirect beyond loopback only with worker.allow_plaintext', async (t) => {
    const { tunnels } = await useEgressProxy(t, 'HTTPS_PROXY');
    const [follower, leader] = [await coordinator(), await coordinator()];
    const remote = leader.address.replace('127.0.0.1', 'leader.invalid');
    follower.injectFault = () => notLeader(remote);
    const refusing = await worker({ coordinatorAddresses: [follower.address] });
    await assert.rejects(Promise.race([refusing.done, refusing.ready]), { code: 'plaintext_refused' });
    assert.deepEqual(tunnels, []);
    await (await worker({ coordinatorAddresses: [follower.address], 'worker.allow_plaintext': true })).ready;
    assert.deepEqual(tunnels, [remote]);
  });

  it('a registered worker without TLS calls no coordinator beyond loopback, says so, and waits for another leader', async (t) => {
    const { tunnels } = await useEgressProxy(t, 'HTTPS_PROXY');
    const [local, other] = [await coordinator(), await coordinator()];
    const remote = other.address.replace('127.0.0.1', 'other.invalid');
    local.followerAddresses = [remote];
    const started = await worker({ coordinatorAddresses: [local.address] });
    await local.until(() => local.heartbeats.length > 0, 'the worker is registered');
    local.injectFault = () => notLeader(remote);
    await until(() => tunnels.length > 0 || /other.invalid:\d+ is beyond loopback/.test(started.state().reason ?? ''));
    local.injectFault = () => undefined;
    await until(() => started.state().connected);
    assert.deepEqual(tunnels, []);
  });

  it('a worker skips coordinators that are down or know no leader', async () => {
    const down = await coordinator();
    const lost = await coordinator();
    const leader = await coordinator();
    down.stop();
    lost.injectFault = () => notLeader();
    await worker({ coordinatorAddresses: [down.address, lost.address, leader.address] });
    await leader.until(() => leader.streams === 1, 'the leader was found');
  });

  it('a worker retries registration until a leader is elected', async () => {
    const first = await coordinator();
    first.injectFault = () => new ZkraftError('no_leader', 'election under way');
    await worker({ coordinatorAddresses: [first.address] });
    await first.until(() => first.of('registerWorker').length >= 4, 'the worker has retried');
    first.injectFault = () => undefined;
    await first.until(() => first.streams === 1, 'the worker is registered');
  });
});

describe('reconnection', () => {
  it('a worker reconnects after its coordinator restarts', async () => {
    const leader = await coordinator();
    await worker({ coordinatorAddresses: [leader.address] });
    await leader.until(() => leader.heartbeats.length > 0, 'the worker is registered');
    leader.stop();
    await new Promise((resolve) => setTimeout(resolve, 150));
    await leader.start();
    await leader.until(
      () => leader.of('registerWorker').length === 2 && leader.streams === 1,
      'the worker has registered again',
    );
  });

  it('a worker reconnects on its first attempt after the coordinator returns, even after many failed attempts', async () => {
    const leader = await coordinator();
    let attempts = 0;
    const access = () => {
      attempts += 1;
      return {};
    };
    await worker({ coordinatorAddresses: [leader.address], access });
    await leader.until(() => leader.heartbeats.length > 0, 'the worker is registered');
    leader.stop();
    await leader.until(() => attempts >= 12, 'many attempts have failed');
    await leader.start();
    const attemptsDuringOutage = attempts;
    await leader.until(() => leader.of('registerWorker').length === 2, 'the worker has registered again');
    assert.ok(attempts <= attemptsDuringOutage + 1, "gRPC's own reconnect backoff should not fail further attempts");
  });

  it('the reconnect backoff resets after an acknowledged heartbeat', async () => {
    const leader = await coordinator();
    leader.injectFault = () => notLeader();
    const delays = await recordBackoff(leader);
    await leader.until(() => delays.includes(16), 'the backoff reaches its cap');
    leader.injectFault = () => undefined;
    await leader.until(() => leader.heartbeats.length >= 3, 'a heartbeat is acknowledged');
    delays.length = 0;
    leader.injectFault = () => notLeader();
    await leader.until(() => delays.length >= 2, 'the worker backs off again');
    assert.deepEqual(delays.slice(0, 2), [2, 4]);
  });

  it('the reconnect backoff resets in a later Raft term, even if no session lasts until a heartbeat', async () => {
    const leader = await coordinator();
    leader.heartbeatIntervalMs = 60_000;
    leader.injectFault = (name) => {
      if (name !== 'receiveTasks') return undefined;
      leader.term += 1n;
      return notLeader();
    };
    const delays = await recordBackoff(leader);
    await leader.until(() => delays.length >= 4, 'the worker has lost four leaders');
    assert.deepEqual(delays.slice(0, 4), [2, 2, 2, 2]);
  });

  it("a worker that loses its leader sends that leader's Raft term when it registers again", async () => {
    const leader = await coordinator();
    const other = await coordinator();
    leader.term = 7n;
    other.injectFault = () => notLeader(leader.address);
    await worker({ coordinatorAddresses: [leader.address, other.address] });
    await leader.until(() => leader.heartbeats.length > 0, 'the worker is registered');
    leader.stop();
    await other.until(() => other.of('registerWorker').length > 0, 'the worker contacts the other coordinator');
    const [request] = other.of('registerWorker') as { lostTerm: bigint }[];
    assert.equal(request?.lostTerm, 7n);
    await leader.start();
    await leader.until(() => leader.of('registerWorker').length === 2, 'the worker has registered again');
    const back = leader.of('registerWorker').at(-1) as { lostTerm: bigint };
    assert.equal(
      back.lostTerm,
      7n,
      'the previous leader should also receive the lost term, since it can be re-elected',
    );
  });

  it('a worker follows the redirect when its task stream ends with not_leader', async () => {
    const old = await coordinator();
    const next = await coordinator();
    await worker({ coordinatorAddresses: [old.address] });
    await old.until(() => old.heartbeats.length > 0, 'the worker is registered');
    next.term = 2n;
    old.injectFault = () => notLeader(next.address);
    old.endStreams(notLeader(next.address));
    await next.until(() => next.heartbeats.length > 0, 'the worker follows the redirect');
    assert.equal(old.of('registerWorker').length, 1);
  });

  it('a worker follows a redirect in a heartbeat response even if its task stream to the old leader is still open', async () => {
    const old = await coordinator();
    const next = await coordinator();
    await worker({ coordinatorAddresses: [old.address] });
    await old.until(() => old.heartbeats.length > 0, 'the worker is registered');
    old.injectFault = (name) => (name === 'sendHeartbeat' ? notLeader(next.address) : undefined);
    await next.until(() => next.heartbeats.length > 0, 'the worker follows the redirect');
  });

  it('a worker switches to another coordinator when heartbeats time out', async () => {
    const paused = await coordinator();
    const other = await coordinator();
    await worker({ coordinatorAddresses: [paused.address, other.address] });
    await paused.until(() => paused.heartbeats.length > 0, 'the worker is registered');
    paused.injectFault = () => 'hang';
    await other.until(() => other.heartbeats.length > 0, 'the worker switches coordinators');
    assert.equal(paused.of('registerWorker').length, 1, 'the unresponsive coordinator should not be tried again first');
  });

  it('a worker leaves a frozen leader when a follower that joined later names its successor', async () => {
    const [frozen, follower, next] = [await coordinator(), await coordinator(), await coordinator()];
    frozen.term = 7n;
    follower.injectFault = () => 'hang';
    await worker({ coordinatorAddresses: [frozen.address] });
    await frozen.until(() => frozen.heartbeats.length > 0, 'the worker is registered');
    frozen.followerAddresses = [follower.address];
    await follower.until(() => follower.of('watchLeader').length > 0, 'the worker watches the follower');
    assert.deepEqual(follower.of('watchLeader')[0], { clusterId: frozen.clusterId, term: 7n });
    // The old leader keeps acknowledging heartbeats, so only the follower can make the worker leave.
    follower.stop();
    follower.injectFault = (name) => (name === 'watchLeader' ? undefined : notLeader());
    follower.nextLeader = next.address;
    await follower.start();
    await next.until(() => next.streams === 1, 'the worker follows the new leader');
  });

  it('a worker with one configured address fails over to a follower that the leader named', async () => {
    const [leader, follower] = [await coordinator(), await coordinator()];
    leader.followerAddresses = [follower.address];
    follower.injectFault = (name) => (name === 'watchLeader' ? 'hang' : undefined);
    await worker({ coordinatorAddresses: [leader.address] });
    await leader.until(() => leader.streams === 1, 'the worker is registered');
    leader.stop();
    await follower.until(() => follower.streams === 1, 'the worker has registered again');
  });

  it('a worker registers again after unknown_worker and keeps its leases', async () => {
    const leader = await coordinatorWithCircuit();
    const { prover } = gatedProver();
    await worker({ coordinatorAddresses: [leader.address], prover });
    await leader.until(() => leader.streams === 1, 'the worker is registered');
    const assignment = assignmentFor('w1', circuit);
    leader.assign(assignment);
    await leader.until(() => leader.of('startTask').length === 1, 'proving has started');
    let rejected = false;
    leader.injectFault = (name) => {
      if (name !== 'sendHeartbeat' || rejected) return undefined;
      rejected = true;
      return new ZkraftError('unknown_worker', 'register');
    };
    await leader.until(() => leader.of('registerWorker').length === 2, 'the worker has registered again');
    const [, second] = leader.of<RegisterWorkerRequest>('registerWorker');
    assert.deepEqual(second?.heldLeases, [assignment.lease]);
    assert.deepEqual(
      second?.cachedCircuits.map(({ circuitId }) => circuitId),
      [circuit.circuitId],
    );
    await leader.until(
      () => leader.heartbeats.some(({ sessionId }) => sessionId === 2n),
      'the worker uses the new session',
    );
    assert.equal(prover.active, 1);
  });

  it('a worker backs off when a coordinator repeatedly accepts the registration and then closes the stream', async () => {
    const unstable = await coordinator();
    unstable.heartbeatIntervalMs = 60_000;
    unstable.injectFault = (name) =>
      name === 'receiveTasks' ? new ZkraftError('coordinator_unavailable', 'closed') : undefined;
    const delays = await recordBackoff(unstable);
    await unstable.until(() => unstable.of('registerWorker').length >= 6, 'the worker has registered six times');
    assert.deepEqual(delays.slice(0, 5), [2, 4, 8, 16, 16]);
  });

  it('a worker reconnects after a malformed stream message', async () => {
    const leader = await coordinator();
    await worker({ coordinatorAddresses: [leader.address] });
    await leader.until(() => leader.streams === 1, 'the worker is registered');
    leader.sendRaw(Buffer.from([0xff, 0xff, 0xff, 0xff, 0x01]));
    await leader.until(
      () => leader.of('registerWorker').length === 2 && leader.streams === 1,
      'the worker has registered again',
    );
  });
});

describe('readiness', () => {
  const refOf = ({ circuitId, digest }: FakeCircuit) => ({ circuitId, manifestDigest: fromHex(digest) });

  /** Starts a worker whose prover records the circuits that it loads, and then waits for `wait`. */
  async function preloading(leader: FakeCoordinator, overrides: Partial<StartOverrides>, wait = async () => {}) {
    const loaded: string[] = [];
    const warm: Prover['warm'] = ({ circuitId }) => {
      loaded.push(circuitId);
      return wait();
    };
    const prover = { ...fakeProver(), warm };
    return { loaded, started: await worker({ coordinatorAddresses: [leader.address], prover, ...overrides }) };
  }

  async function leaderWith(...builtIn: FakeCircuit[]): Promise<FakeCoordinator> {
    const leader = await coordinator();
    leader.builtInCircuits = builtIn.map(refOf);
    for (const [digest, blob] of builtIn.flatMap(({ blobs }) => [...blobs])) leader.blobs.set(digest, blob);
    return leader;
  }

  it('a worker is ready only after it has registered and loaded the built-in keys', async () => {
    const leader = await leaderWith(circuit);
    leader.injectFault = () => notLeader();
    const { open, wait } = gate();
    const shown: string[] = [];
    const onHealth = ({ state }: { state: string }) => void shown.push(state);
    const { loaded, started } = await preloading(leader, { preloadCircuits: 3, httpPort: 0, onHealth }, wait);
    let isReady = false;
    void started.ready.then(() => {
      isReady = true;
    });
    const readiness = async () => {
      const response = await fetch(`${started.httpUrl}/ready`);
      return [response.status, ((await response.json()) as { status: string }).status, isReady];
    };
    assert.equal(started.state().state, 'starting');
    await leader.until(() => started.state().state === 'disconnected', 'an attempt has failed');
    assert.deepEqual(await readiness(), [503, 'no coordinator', false]);
    leader.heartbeatIntervalMs = 60_000;
    leader.injectFault = () => undefined;
    await leader.until(() => loaded.length === 1, 'the key is loading');
    assert.deepEqual(await readiness(), [503, 'loading keys', false]);
    shown.length = 0;
    await leader.until(() => shown.length > 0, 'the worker has shown its state');
    assert.equal(shown[0], 'starting');
    open();
    await started.ready;
    assert.equal(shown.at(-1), 'active');
    assert.deepEqual(await readiness(), [200, 'ok', true]);
  });

  for (const end of ['has ended', 'has lasted 10 s'])
    it(`a large download starts when the preloading ${end}, and a small one at once`, async () => {
      const leader = await leaderWith(circuit);
      leader.heartbeatIntervalMs = 60_000;
      const [clock, { open, wait }] = [new FakeClock(), gate()];
      const { loaded } = await preloading(leader, { preloadCircuits: 1, concurrency: 2, clock }, wait);
      await leader.until(() => loaded.length === 1 && leader.streams === 1, 'the key is loading');
      const [isLargeFetched, isSmallFetched] = [2 ** 26, 2 ** 26 - 1].map((bytes) => {
        const zkey = { digest: sha256Hex(Buffer.from(`${bytes}`)), bytes };
        const base = parseManifest(circuit.blobs.get(circuit.digest) as Uint8Array);
        const manifest = encodeManifest({ ...base, owner: `${bytes}`, files: { ...base.files, zkey } });
        const digest = sha256Hex(manifest);
        leader.blobs.set(digest, manifest);
        leader.assign(assignmentFor('w1', { ...circuit, digest }));
        return () =>
          leader.of<FetchArtifactRequest>('fetchArtifact').some((call) => toHex(call.digest) === zkey.digest);
      }) as [() => boolean, () => boolean];
      await leader.until(isSmallFetched, 'the small key is requested');
      await clock.advance(9_999, 50);
      assert.equal(isLargeFetched(), false);
      if (end === 'has ended') open();
      else await clock.advance(1);
      await leader.until(isLargeFetched, 'the large key is requested');
      open();
    });

  it('a worker preloads cached circuits first, and skips keys that are too large or cannot be loaded', async () => {
    const [large, missing, small, beyondLimit] = [
      fakeCircuit(5, 400_000),
      fakeCircuit(6, 10),
      fakeCircuit(7, 10),
      fakeCircuit(8, 10),
    ];
    const leader = await leaderWith(large, circuit, missing, small, beyondLimit);
    leader.heartbeatIntervalMs = 60_000;
    leader.blobs.delete(missing.zkeyDigest);
    const artifacts = memoryArtifacts();
    for (const blob of circuit.blobs.values()) await artifacts.blobs.put(blob);
    const { loaded, started } = await preloading(leader, { preloadCircuits: 4, artifacts, memoryBytes: 1_500_000 });
    await started.ready;
    assert.deepEqual(loaded, [circuit.circuitId, small.circuitId]);
  });

  it("a worker does not preload a cached built-in key that is not one of the leader's", async () => {
    const leader = await leaderWith(circuit);
    leader.heartbeatIntervalMs = 60_000;
    const artifacts = memoryArtifacts();
    for (const blob of fakeCircuit(5, 10).blobs.values()) await artifacts.blobs.put(blob);
    const { loaded, started } = await preloading(leader, { preloadCircuits: 1, artifacts });
    await started.ready;
    assert.deepEqual(loaded, [circuit.circuitId]);
  });
});

describe('Raft terms', () => {
  it('a worker ignores assignments and cancellations from an older term', async () => {
    const leader = await coordinatorWithCircuit();
    leader.term = 5n;
    const { prover } = gatedProver();
    await worker({ coordinatorAddresses: [leader.address], prover });
    await leader.until(() => leader.streams === 1, 'the worker is registered');
    const live = assignmentFor('w1', circuit);
    leader.assign(live);
    await leader.until(() => prover.active === 1, 'proving has started');
    const stale = assignmentFor('w1', circuit);
    leader.assign(stale, 4n);
    leader.send({ $case: 'cancellation', value: { lease: live.lease, reason: 'late' } }, 4n);
    const before = leader.heartbeats.length;
    await leader.until(() => leader.heartbeats.length >= before + 3, 'more heartbeats arrive');
    assert.equal(prover.statements.length, 1);
    assert.ok(leader.of<{ lease: Lease }>('acknowledgeTask').every(({ lease }) => lease.taskId !== stale.lease.taskId));
    assert.equal(prover.active, 1);
  });

  it('a worker ignores an instruction to drop a lease if the heartbeat response comes from an older term', async () => {
    const leader = await coordinatorWithCircuit();
    leader.term = 5n;
    const { prover } = gatedProver();
    await worker({ coordinatorAddresses: [leader.address], prover });
    await leader.until(() => leader.streams === 1, 'the worker is registered');
    const live = assignmentFor('w1', circuit);
    leader.assign(live);
    await leader.until(() => prover.active === 1, 'proving has started');
    leader.term = 4n;
    leader.drop = [live.lease];
    const before = leader.heartbeats.length;
    await leader.until(() => leader.heartbeats.length >= before + 3, 'more heartbeats arrive');
    assert.equal(prover.active, 1);
  });

  it('a worker proves a task a second time if a cluster restored to an older Raft term reissues an identical lease', async () => {
    const leader = await coordinatorWithCircuit();
    const restored = await coordinatorWithCircuit();
    leader.term = 7n;
    restored.term = 3n;
    const started = await worker({ coordinatorAddresses: [leader.address, restored.address] });
    await leader.until(() => leader.streams === 1, 'the worker is registered');
    const assignment = assignmentFor('w1', circuit);
    leader.assign(assignment);
    await leader.until(() => leader.of('reportCompletion').length === 1, 'the proof is reported');
    await leader.until(() => started.state().reports_pending === 0, 'the report is acknowledged');
    leader.stop();
    await restored.until(() => restored.streams === 1, 'the worker has registered again');
    restored.assign(assignment);
    await restored.until(() => restored.of('reportCompletion').length === 1, 'the proof is reported again');
  });

  it('a worker accepts from a cluster with another ID the leases that it had finished or was running', async () => {
    const leader = await coordinatorWithCircuit();
    const restored = await coordinatorWithCircuit();
    restored.clusterId = 'cluster-2';
    restored.keep = () => [];
    const { prover, open } = gatedProver();
    const { onProve: hold } = prover;
    prover.onProve = async () => {};
    const started = await worker({ coordinatorAddresses: [leader.address, restored.address], prover });
    await leader.until(() => leader.streams === 1, 'the worker is registered');
    const assignments = [assignmentFor('w1', circuit), assignmentFor('w1', circuit)] as const;
    leader.assign(assignments[0]);
    await leader.until(() => leader.of('reportCompletion').length === 1, 'the proof is reported');
    await leader.until(() => started.state().reports_pending === 0, 'the report is acknowledged');
    prover.onProve = hold;
    leader.assign(assignments[1]);
    await leader.until(() => prover.active === 1, 'the second task runs');
    leader.stop();
    await restored.until(() => restored.streams === 1 && prover.active === 0, 'the worker has dropped that task');
    open();
    for (const [i, assignment] of assignments.entries()) {
      restored.assign(assignment);
      await restored.until(() => restored.of('reportCompletion').length === i + 1, `task ${i} is proved`);
    }
  });
});

describe('fatal and recoverable errors', () => {
  it('a worker stops after worker.register_retries failed registrations, with an error that names the setting', async () => {
    const down = await coordinator();
    down.stop();
    const started = await worker({ coordinatorAddresses: [down.address], 'worker.register_retries': 3 });
    await assert.rejects(
      started.done,
      (error) =>
        error instanceof ZkraftError &&
        error.code === 'coordinator_unavailable' &&
        error.message.includes('worker.register_retries'),
    );
  });

  it('a worker stops if its token is rejected before its first registration', async () => {
    const leader = await coordinator();
    leader.injectFault = () => new ZkraftError('unauthenticated', 'wrong token');
    const started = await worker({ coordinatorAddresses: [leader.address] });
    await assert.rejects(started.done, (error) => error instanceof ZkraftError && error.code === 'unauthenticated');
  });

  it('a worker keeps retrying if its token is rejected after a successful registration', async () => {
    const leader = await coordinator();
    await worker({ coordinatorAddresses: [leader.address] });
    await leader.until(() => leader.heartbeats.length > 0, 'the worker is registered');
    leader.injectFault = () => new ZkraftError('unauthenticated', 'wrong token');
    leader.endStreams();
    const before = leader.of('registerWorker').length;
    await leader.until(() => leader.of('registerWorker').length >= before + 3, 'the worker has retried');
    leader.injectFault = () => undefined;
    await leader.until(() => leader.streams === 1, 'the worker has registered again');
  });

  it('a worker stops if another process with the same worker ID keeps taking over the session, and the error names the settings to change', async () => {
    const leader = await coordinator();
    const started = await worker({ coordinatorAddresses: [leader.address] });
    const ended = assert.rejects(
      started.done,
      (error) =>
        error instanceof ZkraftError &&
        error.code === 'worker_id_taken' &&
        /worker\.id and data\.dir/.test(error.message),
    );
    for (let times = 1; times <= 4; times += 1) {
      await leader.until(() => leader.streams === 1, `the worker has registered ${times} times`);
      leader.endStreams(new ZkraftError('worker_id_taken', 'the session was replaced'));
    }
    await ended;
  });

  it('a redirect does not count as a failed registration', async () => {
    const [follower, leader] = [await coordinator(), await coordinator()];
    follower.injectFault = () => notLeader(leader.address);
    const started = await worker({ coordinatorAddresses: [follower.address], 'worker.register_retries': 1 });
    await leader.until(() => leader.streams === 1, 'the worker is registered');
    await Promise.race([started.done, new Promise((resolve) => setTimeout(resolve, 50))]);
  });

  it('a worker keeps retrying after PERMISSION_DENIED from a proxy', async () => {
    const leader = await coordinator();
    const proxy = Object.assign(new Error('not on the list'), {
      code: status.PERMISSION_DENIED,
      metadata: new Metadata(),
    });
    leader.injectFault = () => proxy;
    await worker({ coordinatorAddresses: [leader.address] });
    await leader.until(() => leader.of('registerWorker').length >= 3, 'the worker has retried');
    leader.injectFault = () => undefined;
    await leader.until(() => leader.streams === 1, 'the worker is registered');
  });

  it('a worker uses a rotated token when it reconnects', async () => {
    const leader = await coordinator();
    let workerToken = 'old';
    await worker({ coordinatorAddresses: [leader.address], access: () => ({ workerToken }) });
    await leader.until(() => leader.streams === 1, 'the worker is registered');
    const isNew = (): boolean => leader.calls.at(-1)?.metadata.get('authorization')[0] === 'Bearer new';
    leader.injectFault = () => (isNew() ? undefined : new ZkraftError('unauthenticated', 'wrong token'));
    leader.endStreams();
    workerToken = 'new';
    await leader.until(() => leader.streams === 1, 'the worker has registered again');
  });

  it('startWorker rejects an invalid ID, address list or concurrency', async () => {
    const invalid: readonly [Partial<StartOverrides>, string][] = [
      [{ id: 'a b' }, 'invalid_worker_id'],
      [{ coordinatorAddresses: [] }, 'config_invalid'],
      [{ coordinatorAddresses: ['localhost'] }, 'config_invalid'],
      [{ concurrency: 0 }, 'config_invalid'],
    ];
    for (const [overrides, code] of invalid) {
      await assert.rejects(
        startTestWorker({ coordinatorAddresses: ['127.0.0.1:1'], ...overrides }),
        (error) => error instanceof ZkraftError && error.code === code,
      );
    }
  });
});
