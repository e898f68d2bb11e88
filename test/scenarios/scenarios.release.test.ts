/** Runs the fault scenarios in order on one shared network. See README.md. */
import { after, before, describe, it } from 'node:test';
import { COORDINATORS } from '../support/network/components.ts';
import { SEED } from '../support/scale.ts';
import { closeSnarkjs } from '../support/snarkjs-oracle.ts';
import { Harness } from './harness.ts';
import { leaderFailure } from './leader-failure.scenario.ts';
import { logCompacted } from './log-compacted.scenario.ts';
import { noBootstrap } from './no-bootstrap.scenario.ts';
import { normalRun } from './normal-run.scenario.ts';
import { oldLeaderReturns } from './old-leader-returns.scenario.ts';
import { partition } from './partition.scenario.ts';
import { pauseBeforeWrite, pauseInTransaction } from './paused-leader.scenario.ts';
import { rollingRestart } from './rolling-restart.scenario.ts';
import { rollingUpgrade } from './rolling-upgrade.scenario.ts';
import { tightTimeouts } from './tight-timeouts.scenario.ts';
import { workersFindLeader } from './workers-find-leader.scenario.ts';

const SCENARIOS = [
  normalRun,
  leaderFailure,
  partition,
  {
    name: 'leader paused before storing a proof: the next leader stores it, and the old leader changes no row on resuming [mutant:cursor-moves-back]',
    run: pauseBeforeWrite,
  },
  {
    name: 'leader paused inside a transaction: the gateway still responds, and a new leader completes tasks',
    run: pauseInTransaction,
  },
  oldLeaderReturns,
  workersFindLeader,
  noBootstrap,
  tightTimeouts,
  logCompacted,
  rollingRestart,
  // The rolling upgrade must be last, because it leaves the coordinators on the next release.
  rollingUpgrade,
];

const TIMEOUT_MS = 20 * 60_000;

describe(`fault scenarios (seed ${SEED})`, () => {
  let harness: Harness | undefined;
  let allPassed = true;
  let report: (line: string) => void = () => {};

  before(async () => {
    harness = await Harness.open(SEED, (line) => report(line));
  });
  after(async () => {
    await harness?.close(!allPassed);
    await closeSnarkjs();
  });

  for (const { name, run } of SCENARIOS) {
    it(name, { timeout: TIMEOUT_MS }, async (t) => {
      if (harness === undefined) throw new Error('the network did not start');
      report = (line) => t.diagnostic(line);
      try {
        await harness.waitUntilHealthy();
        await run(harness);
        await harness.settle();
      } catch (error) {
        allPassed = false;
        for (const name of COORDINATORS) harness.network.component(name).resume();
        // A component that stayed down would fail every later scenario. The original error is the one to report.
        await harness.removeFaults().catch(() => {});
        throw harness.abort.signal.aborted ? harness.abort.signal.reason : error;
      }
    });
  }

  it("after the scenarios, all processes exit cleanly, the coordinators' state hashes match and no term has had two leaders", async (t) => {
    report = (line) => t.diagnostic(line);
    const ending = harness;
    harness = undefined;
    await ending?.close(!allPassed);
  });
});
