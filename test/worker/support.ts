/** Starts workers and fake coordinators that are stopped after each test of the importing file. */
import { afterEach } from 'node:test';
import type { Worker } from '../../src/worker/index.ts';
import { FakeCoordinator } from '../support/fake-coordinator.ts';
import { fakeCircuit, type StartOverrides, startTestWorker } from '../support/worker-fixtures.ts';

const coordinators: FakeCoordinator[] = [];
const workers: Worker[] = [];

afterEach(async () => {
  await Promise.all(workers.splice(0).map((worker) => worker.abort()));
  for (const each of coordinators.splice(0)) each.stop();
});

export const circuit = fakeCircuit();

export async function coordinator(): Promise<FakeCoordinator> {
  const started = await FakeCoordinator.start();
  coordinators.push(started);
  return started;
}

/** Starts a coordinator that serves the files of `circuit`. */
export async function coordinatorWithCircuit(): Promise<FakeCoordinator> {
  const started = await coordinator();
  for (const [digest, blob] of circuit.blobs) started.blobs.set(digest, blob);
  return started;
}

export async function startWorker(overrides: StartOverrides): Promise<Worker> {
  const started = await startTestWorker(overrides);
  workers.push(started);
  return started;
}

/** Starts the only worker of `leader`, and waits until it has registered. */
export async function registeredWorker(leader: FakeCoordinator, overrides: Partial<StartOverrides>): Promise<Worker> {
  const started = await startWorker({ coordinatorAddresses: [leader.address], ...overrides });
  await leader.until(() => leader.streams === 1, 'the worker is registered');
  return started;
}
