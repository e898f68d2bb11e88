/**
 * Leadership transfer (Ongaro's thesis, section 3.10; safety rule 5 in ../README.md).
 *
 * The leader first blocks new proposals and waits up to `timeoutMs` for those in flight, so that the transfer does not
 * leave their outcome unknown. A transfer is tied to the current term, and the core abandons the transfer after an
 * election timeout.
 */
import { ZkraftError } from '../../common/index.ts';
import type { CoreStatus } from '../core/index.ts';
import type { Driver } from '../node/driver.ts';
import type { Runtime } from '../node/ports.ts';
import type { ReplicatedState } from '../node/replicated-state.ts';
import type { NodeId } from '../types.ts';
import { memberNamed } from './changes.ts';

export interface TransferOptions<Result> {
  readonly driver: Driver<Result>;
  readonly state: ReplicatedState<Result>;
  readonly runtime: Runtime;
  readonly timeoutMs: number;
}

const POLL_MS = 5;

/** Transfers leadership and returns the new leader's name. Rejects with `transfer_failed` on timeout. */
export async function transferLeadership<Result>(
  options: TransferOptions<Result>,
  toName: string | undefined,
): Promise<string> {
  const { driver, state, runtime, timeoutMs } = options;
  if (!driver.isLeader) throw driver.notLeader();
  const { term } = driver;
  const to = chooseTransferee(options, await driver.coreStatus(), toName);
  const nameOf = (id: NodeId): string => state.members.get(id)?.name ?? String(id);
  const hasSteppedDown = (): boolean => driver.stopReason !== undefined || driver.term !== term || !driver.isLeader;
  driver.holdProposals(true);
  try {
    await until(runtime, timeoutMs, () => hasSteppedDown() || driver.proposalsInFlight === 0);
    await driver.call((core) => core.transferLeader(to));
    // Wait until this node has stepped down and has learned the new leader's ID from that leader's first message.
    const arrived = await until(runtime, 2 * timeoutMs, () => hasSteppedDown() && driver.lead !== 0);
    if (arrived && driver.lead !== driver.id) return nameOf(driver.lead);
  } finally {
    driver.holdProposals(false);
  }
  const standing = driver.isLeader ? 'still' : 'no longer';
  throw new ZkraftError(
    'transfer_failed',
    `${nameOf(to)} did not become leader in time (election timeout ${timeoutMs} ms); this node is ${standing} the leader. Try again`,
  );
}

/** Returns the named voter or, by default, the responsive voting follower that has replicated the most entries. */
function chooseTransferee<Result>(
  { driver, state, runtime }: TransferOptions<Result>,
  status: CoreStatus,
  toName: string | undefined,
): NodeId {
  const nowMs = runtime.now();
  const voters = [...status.progress].filter(([id, { isLearner }]) => id !== status.id && !isLearner);
  if (toName !== undefined) {
    const { nodeId } = memberNamed(state.members, toName);
    if (nodeId === status.id) throw transferRefused(`"${toName}" is already the leader`);
    if (!voters.some(([id]) => id === nodeId)) throw transferRefused(`"${toName}" is a learner`, 'promote it first');
    return nodeId;
  }
  const [best] = voters.filter(([id]) => driver.activity.isActive(id, nowMs)).sort(([, a], [, b]) => b.match - a.match);
  if (best === undefined)
    throw transferRefused(
      'no other voter is responding to the leader',
      'check the members with zkraft admin raft list-peers',
    );
  return best[0];
}

/** Polls a condition. Returns false on timeout. */
async function until(runtime: Runtime, timeoutMs: number, condition: () => boolean): Promise<boolean> {
  const endMs = runtime.now() + timeoutMs;
  for (;;) {
    if (condition()) return true;
    if (runtime.now() >= endMs) return false;
    await new Promise<void>((resolve) => {
      runtime.after(POLL_MS, resolve);
    });
  }
}

const transferRefused = (reason: string, remedy?: string): ZkraftError =>
  new ZkraftError('membership_refused', `cannot transfer leadership: ${reason}`, { remedy });
