/**
 * Loads one proving key into a shared memory, runs its full check on request, and adds precomputed tables to a small key
 * once it has been used enough to justify their cost. This code runs on the main thread and delegates the arithmetic to
 * threads (groth16/prepare.ts). See docs/design/kernels.md.
 */
import { invariant, ZkraftError } from '../../../common/core/index.ts';
import type { VerificationKey } from '../../formats/index.ts';
import type { Kernels } from '../../kernels/index.ts';
import { aligned, type Region } from '../../kernels/memory-regions.ts';
import {
  type MsmShape,
  type PointSource,
  type PointTable,
  plainShape,
  planTable,
  precomputeWorkBytes,
  readWorkBytes,
  sliceTable,
  sourceCheckBytes,
  tableBytes,
} from '../../msm/index.ts';
import type { Call, CallResult } from '../../threads/calls.ts';
import { unlessAborted } from '../../threads/executor.ts';
import {
  fullCheckSources,
  type KeyPlan,
  LOAD_SLICE_POINTS,
  loadWorkBytes,
  MSM_NAMES,
  type MsmName,
  type PrepareCalls,
  type PreparedCircuit,
  pointSource,
  splitSource,
  TABLE_SAVING,
} from './groth16/index.ts';
import { planWorkBytes } from './quotient.ts';

/** Number of points per precomputation call. Each point takes up to 250 doublings. */
const PRECOMPUTE_SLICE_POINTS = 1024;
/**
 * Largest domain whose key gets precomputed tables. A table lets an MSM use wider windows, but a larger MSM uses nearly
 * the widest window without one, and was measured to be no faster with it.
 */
const PRECOMPUTED_DOMAIN_MAX = 2 ** 16;

/**
 * The threads on which key preparation runs. The `kind` of a call selects a handler of
 * `prepareCalls` in src/prover/backends/wasm/groth16/prepare.ts.
 */
export interface PrepareRunner {
  /** Maximum number of calls that can run at the same time, at least 1. */
  readonly concurrency: number;
  /**
   * Runs a call. The promise must not settle while the call can still write to memory. All calls for one key have the
   * same `signal`, which is aborted if the load is abandoned.
   */
  run<C extends Call<PrepareCalls>>(call: C, signal?: AbortSignal): Promise<CallResult<PrepareCalls, C>>;
}

export interface KeyEnvironment extends PrepareRunner {
  readonly kernels: Kernels;
  readonly tableBytesMax: number;
  /** Allocates memory that is known to be available. */
  allocate(bytes: number): Region;
  /** Returns undefined if the memory is not to spare. */
  tryAllocate(bytes: number): Region | undefined;
  /** Like `tryAllocate`, for a precomputed table. */
  allocateSpare(bytes: number): Region | undefined;
  shrink(region: Region, bytes: number): Region;
  free(region: Region): void;
}

export interface PrepareOptions {
  /** After an abort, no further calls start, and the call rejects with `prover_aborted`. */
  readonly signal?: AbortSignal | undefined;
  /** Receives the completed fraction of the work, from 0 to 1. */
  readonly onProgress?: ((fraction: number) => void) | undefined;
}

/**
 * The plan for replacing a plain table, which stores only points, with a table that also stores multiples of the
 * points.
 */
interface Upgrade {
  readonly shape: MsmShape;
  /** Number of point doublings needed to build one table entry. */
  readonly entryCost: number;
  /** The precomputed table, once its memory has been allocated. */
  table?: PointTable;
  /** Number of entries that have been built. */
  built: number;
}

/** A load that failed because the key exceeds the memory reserved for it. The job should queue again. */
export class KeyOverflowError extends ZkraftError {
  /** A lower bound on the size of the loaded key. */
  readonly keyBytes: number;

  constructor(keyBytes: number) {
    super('overloaded', `prover memory limit reached: the key needs at least ${keyBytes} bytes`);
    this.keyBytes = keyBytes;
  }
}

export class LoadedKey {
  readonly #environment: KeyEnvironment;
  readonly #regions: Region[];
  readonly #upgrades = new Map<MsmName, Upgrade>();
  #circuit: PreparedCircuit;
  /** The sum of the counters in `PreparedCircuit.usage` at the last call to `precomputeIfDue`. */
  #lastUsage = 0;
  #building: Promise<void> | undefined;
  /** The slices that have not passed the full check. */
  readonly #unchecked: Set<PointSource>;
  #checking: Promise<void> | undefined;
  #refusal: ZkraftError | undefined;
  #isFreed = false;

  /**
   * Reads a key, and validates it except for the parts that `check` covers. Allocates `plan.loadBytes` and
   * `plan.keyBytes` at once, and later frees what the key does not need. Rejects with `zkey_invalid`, `key_refused`,
   * `prover_aborted`, an error of the runner, or `KeyOverflowError` if the key needs more and that does not fit, after
   * freeing the key's memory.
   */
  static async load(
    environment: KeyEnvironment,
    plan: KeyPlan,
    verificationKey: VerificationKey,
    options: PrepareOptions,
  ): Promise<LoadedKey> {
    const regions: Region[] = [];
    const scratch = environment.allocate(plan.loadBytes);
    try {
      const reserved = environment.allocate(plan.keyBytes);
      regions.push(reserved);
      let usedBytes = 0;
      let neededBytes = 0;
      const allocate = (bytes: number): number => {
        neededBytes += aligned(bytes);
        const at = reserved.at + usedBytes;
        if (usedBytes + bytes <= reserved.bytes) {
          usedBytes += aligned(bytes);
          return at;
        }
        const region = environment.tryAllocate(bytes);
        if (region === undefined) throw new KeyOverflowError(neededBytes);
        regions.push(region);
        return region.at;
      };
      const usage = new BigUint64Array(new SharedArrayBuffer(8 * MSM_NAMES.length));
      const loaded = await loadSections(environment, plan, verificationKey, { allocate, scratch }, options);
      regions[0] = environment.shrink(reserved, usedBytes);
      return new LoadedKey(environment, { ...plan, ...loaded, usage }, regions);
    } catch (error) {
      for (const region of regions) environment.free(region);
      throw error;
    } finally {
      environment.free(scratch);
    }
  }

  private constructor(environment: KeyEnvironment, circuit: PreparedCircuit, regions: Region[]) {
    this.#environment = environment;
    this.#circuit = circuit;
    this.#regions = regions;
    this.#unchecked = new Set(fullCheckSources(circuit.key));
  }

  /**
   * The current descriptor of the key. Earlier descriptors remain valid after precomputation, because the original
   * tables stay in memory.
   */
  get circuit(): PreparedCircuit {
    return this.#circuit;
  }

  get regions(): readonly Region[] {
    return this.#regions;
  }

  /** Size that the points would take in memory, if the key is streamed. Otherwise 0. */
  get streamedBytes(): number {
    const tables = this.#circuit.isStreamed ? Object.values(this.#circuit.tables) : [];
    const { kernels } = this.#environment;
    return tables.reduce((sum, table) => sum + aligned(tableBytes(kernels, table, table.points)), 0);
  }

  get bytes(): number {
    return this.#regions.reduce((sum, { bytes }) => sum + bytes, 0);
  }

  /** The error with which the key has failed the full check, if it has. */
  get refusal(): ZkraftError | undefined {
    return this.#refusal;
  }

  /**
   * Runs the full check: the B1 points and the subgroup of the B2 points. `scratch` has at least `KeyPlan.checkBytes`
   * bytes. Rejects with `key_refused`, as all later calls then do. After any other error, the next call continues with
   * the slices that remain, so no slice is checked twice.
   */
  async check(scratch: Region, options: PrepareOptions = {}): Promise<void> {
    // The running check uses the scratch space of its caller, so it ends if that caller cancels.
    while (this.#checking) await unlessAborted(Promise.allSettled([this.#checking]), options.signal);
    if (this.#refusal) throw this.#refusal;
    const environment = this.#environment;
    const steps = [...this.#unchecked].map(
      (source): Step => ({
        workBytes: sourceCheckBytes(environment.kernels, source.group, source.to - source.from),
        run: async (workAt) => {
          await environment.run({ kind: 'check-points', source, workAt });
          this.#unchecked.delete(source);
        },
      }),
    );
    this.#checking = runSteps(environment, steps, scratch, options);
    try {
      await this.#checking;
    } catch (error) {
      if (error instanceof ZkraftError && error.code === 'key_refused') this.#refusal = error;
      throw error;
    } finally {
      this.#checking = undefined;
    }
  }

  /** Frees the key's memory, after any running precomputation has finished. No proof may still be using the key. */
  free(): void {
    const regions = this.#regions.splice(0);
    const freeRegions = (): void => {
      for (const region of regions) this.#environment.free(region);
    };
    this.#isFreed = true;
    if (this.#building) this.#building.then(freeRegions, freeRegions);
    else freeRegions();
  }

  /** Builds every precomputed table that fits in memory, unless the key is too large to gain from tables. */
  async precomputeAll(options: PrepareOptions = {}): Promise<void> {
    while (this.#building) await this.#building.catch(() => {});
    await this.#precompute(MSM_NAMES, Number.POSITIVE_INFINITY, options);
  }

  /**
   * Builds further entries of the precomputed tables that are due. A table is due once the work that it would have
   * saved in past proofs reaches the cost of building the table. The work of each call is limited to about the MSM work
   * done since the previous call, so that no single proof waits long.
   */
  async precomputeIfDue(signal?: AbortSignal): Promise<void> {
    if (this.#building) return;
    const usage = MSM_NAMES.map((_, i) => Number(Atomics.load(this.#circuit.usage, i)));
    const due = MSM_NAMES.filter((name, i) => {
      const saved = TABLE_SAVING * (usage[i] as number);
      return saved > 0 && saved >= this.#upgradeOf(name).entryCost * this.#circuit.tables[name].points;
    });
    const total = usage.reduce((sum, additions) => sum + additions);
    const costMax = total - this.#lastUsage;
    this.#lastUsage = total;
    // Proofs do not need the precomputed tables, so ignore a failure. The next call repeats the unfinished work.
    await this.#precompute(due, costMax, { signal }).catch(() => {});
  }

  #upgradeOf(name: MsmName): Upgrade {
    let upgrade = this.#upgrades.get(name);
    if (upgrade === undefined) {
      const { group, points } = this.#circuit.tables[name];
      const shape = planTable(this.#environment.kernels, group, points, Number.POSITIVE_INFINITY);
      upgrade = { shape, entryCost: (shape.stored - 1) * shape.spacingBits, built: 0 };
      this.#upgrades.set(name, upgrade);
    }
    return upgrade;
  }

  /** Builds further entries of the named tables until the work reaches `costMax` point doublings. */
  async #precompute(names: readonly MsmName[], costMax: number, options: PrepareOptions): Promise<void> {
    if (this.#isFreed || this.#circuit.isStreamed || this.#circuit.domainSize > PRECOMPUTED_DOMAIN_MAX) return;
    const environment = this.#environment;
    const { kernels } = environment;
    const steps: Step[] = [];
    const builtAfter = new Map<MsmName, number>();
    let cost = 0;
    for (const name of names) {
      const upgrade = this.#upgradeOf(name);
      const source = this.#circuit.tables[name];
      if (upgrade.built === source.points) continue;
      const table = upgrade.table ?? this.#allocateTable(source, upgrade.shape);
      if (table === undefined) continue;
      upgrade.table = table;
      for (let from = upgrade.built; from < table.points && cost < costMax; from += PRECOMPUTE_SLICE_POINTS) {
        const to = Math.min(table.points, from + PRECOMPUTE_SLICE_POINTS);
        const slices = { table: sliceTable(kernels, table, from, to), source: sliceTable(kernels, source, from, to) };
        steps.push({
          workBytes: precomputeWorkBytes(kernels, table.group),
          run: (workAt) => environment.run({ kind: 'precompute', ...slices, workAt }),
        });
        cost += (to - from) * upgrade.entryCost;
        builtAfter.set(name, to);
      }
    }
    if (steps.length === 0) return;
    const scratch = environment.tryAllocate(precomputeWorkBytes(kernels, 'g2'));
    if (scratch === undefined) return;
    this.#building = runSteps(environment, steps, scratch, options).finally(() => environment.free(scratch));
    try {
      await this.#building;
    } finally {
      this.#building = undefined;
    }
    for (const [name, built] of builtAfter) {
      const upgrade = this.#upgradeOf(name);
      upgrade.built = built;
      if (built === upgrade.table?.points) {
        this.#circuit = { ...this.#circuit, tables: { ...this.#circuit.tables, [name]: upgrade.table } };
      }
    }
  }

  #allocateTable(source: PointTable, shape: MsmShape): PointTable | undefined {
    const { kernels, tableBytesMax, allocateSpare } = this.#environment;
    const bytes = tableBytes(kernels, shape, source.points);
    const region = this.bytes + bytes <= tableBytesMax ? allocateSpare(bytes) : undefined;
    if (region === undefined) return undefined;
    this.#regions.push(region);
    return { ...source, spacingBits: shape.spacingBits, stored: shape.stored, at: region.at };
  }
}

interface LoadSpace {
  /** Allocates memory that the loaded key keeps. */
  readonly allocate: (bytes: number) => number;
  readonly scratch: Region;
}

/** Validates a key's points and coefficients, and stores the resulting tables in memory obtained from `allocate`. */
async function loadSections(
  environment: KeyEnvironment,
  plan: KeyPlan,
  verificationKey: VerificationKey,
  space: LoadSpace,
  options: PrepareOptions,
): Promise<Pick<PreparedCircuit, 'tables' | 'quotient'>> {
  const tables = loadPoints(environment, plan, verificationKey, space, options);
  if (environment.concurrency === 1) await tables;
  // The coefficients cannot be divided among threads, so they do not wait for the points.
  const { key } = plan;
  const quotient = environment.run({ kind: 'measure-quotient', key }).then(async ({ planBytes, counts }) => {
    // Stop if the points have been refused by now.
    await Promise.race([tables, undefined]);
    requireWanted(options);
    const at = space.allocate(planBytes + planWorkBytes(environment.kernels));
    return await environment.run({ kind: 'write-quotient', key, counts, at, workAt: at + planBytes });
  });
  await Promise.allSettled([tables, quotient]);
  return { tables: await tables, quotient: await quotient };
}

function requireWanted({ signal }: PrepareOptions): void {
  if (signal?.aborted) throw new ZkraftError('prover_aborted', 'preparing the proving key was cancelled');
}

async function loadPoints(
  environment: KeyEnvironment,
  { key, isStreamed }: KeyPlan,
  verificationKey: VerificationKey,
  { allocate, scratch }: LoadSpace,
  options: PrepareOptions,
): Promise<PreparedCircuit['tables']> {
  const { kernels } = environment;
  const sections = MSM_NAMES.map((name) => ({
    name,
    sources: splitSource(pointSource(key, name), LOAD_SLICE_POINTS),
    counts: [0],
  }));
  const counting = sections.map(
    (section): Step => ({
      workBytes: 0,
      run: async () => {
        section.counts = await environment.run({ kind: 'count-points', sources: section.sources });
      },
    }),
  );
  // Checking the header prepares the thread's verifier. As the first call, it goes to the pool's first idle thread, as
  // does the self-check of the proof.
  const header: Step = { workBytes: 0, run: () => environment.run({ kind: 'check-header', key, verificationKey }) };
  await runSteps(environment, [header, ...counting], scratch, { signal: options.signal });

  const steps: Step[] = [];
  const tables = {} as Record<MsmName, PointTable>;
  for (const { name, sources, counts } of sections) {
    const shape = plainShape(pointSource(key, name).group);
    const points = counts.reduce((sum, count) => sum + count, 0);
    const at = isStreamed ? 0 : allocate(tableBytes(kernels, shape, points));
    tables[name] = { ...shape, points, at, indicesAt: allocate(4 * points) };
    let entries = 0;
    for (const [i, source] of sources.entries()) {
      const slice = sliceTable(kernels, tables[name], entries, entries + (counts[i] as number));
      entries += slice.points;
      steps.push({
        workBytes: loadWorkBytes(kernels, isStreamed, shape.group, slice.points),
        run: (workAt) => {
          const table = isStreamed ? { ...slice, at: workAt + readWorkBytes(kernels) } : slice;
          return environment.run({ kind: 'read-points', source, table, workAt });
        },
      });
    }
  }
  await runSteps(environment, steps, scratch, options);
  return tables;
}

/** A unit of work that needs `workBytes` bytes of scratch space. `run` receives the address of that space. */
interface Step {
  readonly workBytes: number;
  run(workAt: number): Promise<unknown>;
}

/**
 * Runs steps in order, one per thread at a time, so that other requests need not wait until the whole key is prepared.
 * After a failure, starts no further step, waits for the running steps, and throws the first error. One thread uses
 * `scratch`, which suffices for any step. The others take part as long as there is memory to spare.
 */
async function runSteps(
  environment: KeyEnvironment,
  steps: readonly Step[],
  scratch: Region,
  options: PrepareOptions,
): Promise<void> {
  const errors: unknown[] = [];
  const pending = [...steps];
  let finished = 0;
  const loop = async (isFirst: boolean): Promise<void> => {
    while (pending.length > 0 && errors.length === 0) {
      requireWanted(options);
      const step = pending[0] as Step;
      invariant(step.workBytes <= scratch.bytes, 'the scratch space must suffice for every step');
      const work = isFirst || step.workBytes === 0 ? scratch : environment.tryAllocate(step.workBytes);
      if (work === undefined) return;
      pending.shift();
      await step.run(work.at).finally(() => work === scratch || environment.free(work));
      finished += 1;
      options.onProgress?.(finished / steps.length);
    }
  };
  await Promise.all(
    Array.from({ length: environment.concurrency }, (_, i) => loop(i === 0).catch((error) => errors.push(error))),
  );
  if (errors.length > 0) throw errors[0];
}
