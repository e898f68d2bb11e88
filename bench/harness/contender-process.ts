/**
 * Entry point of a contender process. It prepares and warms up the contender, then takes one sample per request.
 *
 * Unless the contender reports the usage of another process, CPU time and peak memory are those of this process. CPU
 * time includes all threads, and peak memory includes start-up and warm-up.
 */
import { invariant, ZkraftError } from '../../src/common/index.ts';
import { warmProofs } from '../circuits/warm.ts';
import { benchNamed } from '../registry.ts';
import type { Contender, ContenderSpec, FromContender, Sample, ToContender } from './contender.ts';

/** Target duration of a sample when the harness chooses the number of operations. Shorter samples are too noisy. */
const SAMPLE_MS = 60;
/** Default number of untimed operations, which give V8 time to optimize the hot code. */
const WARM_UP_OPERATIONS = 2;

const send = (message: FromContender): Promise<void> =>
  new Promise((resolve) => {
    if (process.send === undefined) resolve();
    else process.send(message, undefined, {}, () => resolve());
  });

async function timed(contender: Contender, sample: number, operations: number): Promise<Sample> {
  const cpuBefore = process.cpuUsage();
  const startedMs = performance.now();
  const external = await contender.run(sample, operations);
  const wallMs = performance.now() - startedMs;
  const { user, system } = process.cpuUsage(cpuBefore);
  const cpuMs = external === undefined ? (user + system) / 1000 : external.cpuMs;
  return {
    wallMs: wallMs / operations,
    cpuMs: cpuMs === undefined ? undefined : cpuMs / operations,
    peakRssMb: external === undefined ? process.resourceUsage().maxRSS / 1024 : external.peakRssMb,
  };
}

/** Returns the number of operations that take about `SAMPLE_MS`. The trial runs also warm up the contender. */
async function calibrated(contender: Contender): Promise<number> {
  const grain = contender.grain ?? 1;
  for (let operations = grain; ; operations *= 2) {
    const { wallMs } = await timed(contender, 0, operations);
    const elapsedMs = wallMs * operations;
    if (elapsedMs >= SAMPLE_MS) return operations;
    if (elapsedMs >= SAMPLE_MS / 4) return Math.ceil((operations * SAMPLE_MS) / elapsedMs / grain) * grain;
  }
}

async function serve(spec: ContenderSpec): Promise<void> {
  const bench = spec.bench === warmProofs.name ? warmProofs : benchNamed(spec.bench);
  const contender = await (await bench.contender(spec.side))(spec);
  const operations = contender.operations ?? (await calibrated(contender));
  const warmUp = bench.warmUp ?? WARM_UP_OPERATIONS;
  for (let done = 0; done < warmUp; done += operations) await timed(contender, done, operations);
  const { name, tier, standIn = false } = contender;
  await send({
    kind: 'ready',
    name,
    ...(tier === undefined ? {} : { tier }),
    standIn,
    node: process.versions.node,
    operations,
  });
  process.on('message', (message: ToContender) => {
    handleRequest(contender, operations, message).catch(fail);
  });
}

async function handleRequest(contender: Contender, operations: number, message: ToContender): Promise<void> {
  switch (message.kind) {
    case 'run':
      await send({ kind: 'sample', ...(await timed(contender, message.sample, operations)) });
      return;
    case 'result':
      await send({ kind: 'result', text: await contender.result?.() });
      return;
    case 'end':
      await contender.close();
      // Exit explicitly, because snarkjs's threads would keep the process alive.
      process.exit(0);
  }
}

async function fail(thrown: unknown): Promise<void> {
  await send({ kind: 'failed', error: ZkraftError.from(thrown).toJSON() });
  process.exit(1);
}

// Exit when the parent process exits.
process.on('disconnect', () => process.exit(1));
try {
  const [, , spec] = process.argv;
  invariant(spec !== undefined, 'a benchmark child process requires its specification as a command-line argument');
  await serve(JSON.parse(spec) as ContenderSpec);
} catch (thrown) {
  await fail(thrown);
}
