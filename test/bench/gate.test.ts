/** Tests the decisions of a gate on simulated rounds, whose true slowdown is known. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { isDecided, withBaseline } from '../../bench/circuits/baseline.ts';
import type { CircuitSample, Measure } from '../../bench/circuits/report.ts';
import { parseFlags } from '../../bench/harness/flags.ts';
import type { CircuitIdentity } from '../../bench/harness/report.ts';
import { interleave } from '../../bench/harness/statistics.ts';
import { OPTIONS } from '../../bench/options.ts';
import { SeededRandom } from '../support/seeded-random.ts';

const GATE = parseFlags(OPTIONS.circuits, { 'fail-if-slower': '10' });
const CIRCUIT: CircuitIdentity = { name: 'c', constraints: 1, zkey_bytes: 1, zkey_sha256: '' };
const NO_FINDINGS = { answers: [], results: [], notes: [] };
/** The rounds that fit in the time limit. */
const ROUNDS_MAX = 40;
const RUNS = 400;

/** Runs a gate on rounds with the `slowdowns` of its measures. Each sample has `noise`, and each round its own load. */
function runGate(random: SeededRandom, slowdowns: Partial<Record<Measure, number>>, noise: number, hasCpu = true) {
  const uniform = (): number => (random.below(2 ** 30) + 1) / 2 ** 30;
  const factor = (sigma: number) =>
    Math.exp(sigma * Math.sqrt(-2 * Math.log(uniform())) * Math.cos(2 * Math.PI * uniform()));
  const measures = Object.keys(slowdowns) as Measure[];
  const samples: CircuitSample[] = [];
  let rounds = 0;
  do {
    const load = factor(0.3);
    for (const measure of measures) {
      for (const prover of ['zkraft', 'baseline'] as const) {
        const ms = load * factor(noise) * ((prover === 'zkraft' && slowdowns[measure]) || 1);
        samples.push({ prover, name: prover, measure, wallMs: ms, cpuMs: hasCpu ? ms : undefined });
      }
    }
    rounds += 1;
  } while (rounds < ROUNDS_MAX && !isDecided(samples, rounds, measures, GATE));
  return { rounds, verdict: withBaseline(NO_FINDINGS, [CIRCUIT, CIRCUIT], samples, measures, GATE).gate?.verdict };
}

function shares(slowdowns: Partial<Record<Measure, number>>, noise: number) {
  const random = new SeededRandom(1);
  const runs = Array.from({ length: RUNS }, () => runGate(random, slowdowns, noise));
  const shareOf = (wanted: string): number => runs.filter(({ verdict }) => verdict === wanted).length / RUNS;
  return { passed: shareOf('passed'), failed: shareOf('failed'), rounds: runs.map(({ rounds }) => rounds) };
}

it('at its threshold, a gate decides in at most 5% of the runs, although it looks repeatedly', () => {
  const { passed, failed } = shares({ task: 1.1 }, 0.05);
  assert.ok(passed + failed <= 0.05, `${passed} and ${failed}`);
});

it('a gate passes equal versions, and takes more rounds if they are noisier', () => {
  const [quiet, noisy] = [shares({ task: 1 }, 0.003), shares({ task: 1 }, 0.05)];
  assert.deepEqual([quiet.passed, noisy.passed, new Set(quiet.rounds)], [1, 1, new Set([4])]);
  assert.ok(noisy.rounds.some((rounds) => rounds > 9));
});

it('a gate fails if one of its measures is slower, and does not pass if one is at the threshold', () => {
  assert.equal(shares({ task: 1, first: 1.3 }, 0.05).failed, 1);
  assert.ok(shares({ task: 1, first: 1.1 }, 0.05).passed < 0.025);
});

it('a gate on CPU time does not pass on elapsed times, and stops at its first look', () => {
  assert.deepEqual(runGate(new SeededRandom(1), { task: 1 }, 0.001, false), { rounds: 4, verdict: 'undecided' });
});

it('rounds that end by a condition can be more than the usual ten', async () => {
  const rounds = { budgetMs: 1e9, isEnough: ([values = []]: readonly number[][]) => values.length === 14 };
  const [series] = await interleave([async () => 1], 0, rounds);
  assert.equal(series?.length, 14);
});
