/**
 * Interpreter for etcd's quorum scripts: `committed` and `vote`, on a simple (`cfg=`) or joint (`cfgj=`) quorum.
 *
 * The interpreter computes each result in several equivalent ways. If the results differ, it prints an extra line,
 * which makes the replay fail.
 */
import {
  type Acknowledged,
  majorityIndex,
  majorityVote,
  quorumIndex,
  quorumVote,
  type VoteResult,
  type Voters,
} from '../../../src/raft/core/quorum.ts';
import { type Directive, numeric } from './datadriven.ts';

const VOTES: Readonly<Record<string, number>> = { _: 0, n: 1, y: 2 };
const RESULTS: Readonly<Record<VoteResult, string>> = { won: 'VoteWon', lost: 'VoteLost', pending: 'VotePending' };

const show = (index: number): string => (index === Number.POSITIVE_INFINITY ? '∞' : String(index));

interface QuorumCase {
  readonly joint: boolean;
  readonly voters: Voters;
  readonly outgoing: Voters;
  /** Acknowledged index or vote of each voter that has responded. */
  readonly responses: ReadonlyMap<number, number>;
  readonly error?: string;
}

function read({ command, args }: Directive): QuorumCase {
  const values = (key: string): readonly string[] | undefined => args.find((arg) => arg.key === key)?.values;
  const unknown = args.find(({ key }) => !['cfg', 'cfgj', 'idx', 'votes'].includes(key));
  if (unknown !== undefined) throw new Error(`unknown argument ${unknown.key}`);
  const cfg = (values('cfg') ?? []).map(numeric);
  const cfgj = (values('cfgj') ?? []).filter((id) => id !== 'zero').map(numeric);
  const indexes = (values('idx') ?? []).map((text) => (text === '_' ? 0 : numeric(text)));
  const votes = (values('votes') ?? []).map((text) => VOTES[text] ?? Number.NaN);
  const input = command === 'vote' ? votes : indexes;
  const mentioned = [...new Set([...cfg, ...cfgj])];
  const responses = new Map(mentioned.map((id, i) => [id, input[i] ?? 0] as const).filter(([, value]) => value !== 0));
  const sorted = [...mentioned].sort((a, b) => a - b).map((id) => `${id}:{}`);
  const quorumCase = {
    joint: values('cfgj') !== undefined,
    voters: new Set(cfg),
    outgoing: new Set(cfgj),
    responses,
  };
  if (mentioned.length === input.length) return quorumCase;
  return {
    ...quorumCase,
    error: `error: mismatched input (explicit or _) for voters map[${sorted.join(' ')}]: [${input.join(' ')}]`,
  };
}

/**
 * Draws etcd's bar chart, with one bar per voter. A bar's length is the number of voters that acknowledged a lower
 * index than that voter.
 */
function describe(voters: Voters, acknowledged: Acknowledged): string {
  if (voters.size === 0) return '<empty majority quorum>';
  const indexes = [...voters].map((id) => acknowledged(id) ?? 0);
  const pad = (text: string): string => text.padEnd(voters.size + 1);
  const rows = [...voters]
    .sort((a, b) => a - b)
    .map((id) => {
      const index = acknowledged(id);
      const less = indexes.filter((other) => other < (index ?? 0)).length;
      const bar = index === undefined ? '?' : `${'x'.repeat(less)}>`;
      return `${pad(bar)} ${String(index ?? 0).padStart(5)}    (id=${id.toString(16)})\n`;
    });
  return `${' '.repeat(voters.size)}    idx\n${rows.join('')}`;
}

/** Computes by brute force the highest index that a majority of the voters has acknowledged. */
function bySearch(voters: Voters, acknowledged: Acknowledged): number {
  if (voters.size === 0) return Number.POSITIVE_INFINITY;
  const indexes = [...voters].map((id) => acknowledged(id) ?? 0);
  const enough = indexes.filter((index) => indexes.filter((other) => other >= index).length > voters.size / 2);
  return Math.max(...enough);
}

function committed({ joint, voters, outgoing, responses }: QuorumCase): string {
  const acknowledged: Acknowledged = (id) => responses.get(id);
  const none: Voters = new Set();
  if (joint) {
    const index = quorumIndex({ voters, outgoing }, acknowledged);
    const mirrored = quorumIndex({ voters: outgoing, outgoing: voters }, acknowledged);
    const mismatch = mirrored === index ? '' : `${show(mirrored)} <-- via symmetry\n`;
    return `${describe(new Set([...voters, ...outgoing]), acknowledged)}${mismatch}${show(index)}\n`;
  }
  const index = majorityIndex(voters, acknowledged);
  const others: [string, number][] = [
    ['via alternative computation', bySearch(voters, acknowledged)],
    ['via zero-joint quorum', quorumIndex({ voters, outgoing: none }, acknowledged)],
    ['via self-joint quorum', quorumIndex({ voters, outgoing: voters }, acknowledged)],
  ];
  // If a voter's acknowledged index is already below the index that a majority has acknowledged, lowering the voter's
  // index must not change the result.
  for (const [id, own] of responses) {
    if (own >= index) continue;
    for (const lower of [own - 1, 0])
      others.push([
        `overlaying ${id}->${lower}`,
        majorityIndex(voters, (voter) => (voter === id ? lower : responses.get(voter))),
      ]);
  }
  const mismatches = others.filter(([, other]) => other !== index).map(([how, other]) => `${show(other)} <-- ${how}\n`);
  return `${describe(voters, acknowledged)}${mismatches.join('')}${show(index)}\n`;
}

function vote({ joint, voters, outgoing, responses }: QuorumCase): string {
  const votes = new Map([...responses].map(([id, value]) => [id, value === VOTES.y]));
  if (!joint) return `${RESULTS[majorityVote(voters, votes)]}\n`;
  const result = quorumVote({ voters, outgoing }, votes);
  const mirrored = quorumVote({ voters: outgoing, outgoing: voters }, votes);
  return `${mirrored === result ? '' : `${RESULTS[mirrored]} <-- via symmetry\n`}${RESULTS[result]}\n`;
}

export function quorumScript(): (directive: Directive) => string {
  return (directive) => {
    const quorumCase = read(directive);
    if (quorumCase.error !== undefined) return quorumCase.error;
    if (directive.command === 'committed') return committed(quorumCase);
    if (directive.command === 'vote') return vote(quorumCase);
    throw new Error(`unknown command ${directive.command}`);
  };
}
