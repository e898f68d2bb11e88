/**
 * A model of the proving threads, for tests of the real scheduler, allocator and `wasm` backend.
 *
 * A call does no arithmetic, and ends only when the test ends it. It claims the addresses that the real handler uses,
 * and writes marker bytes where that handler writes secrets. The model records each misuse of memory as a violation.
 */
import assert from 'node:assert/strict';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { ZkraftError } from '../../../src/common/index.ts';
import type { ProvingThreads } from '../../../src/prover/backends/backend.ts';
import type { ProofInput } from '../../../src/prover/backends/proof-steps.ts';
import { Scheduler } from '../../../src/prover/backends/scheduler.ts';
import type { SharedCircuit } from '../../../src/prover/backends/shared-circuits.ts';
import type { ThreadCalls } from '../../../src/prover/backends/thread-calls.ts';
import { WasmBackend } from '../../../src/prover/backends/wasm/backend.ts';
import {
  batchAreaBytes,
  type HostOptions,
  MSM_NAMES,
  type PrepareCalls,
  type PreparedCircuit,
  partWorkBytes,
  planKey,
  planWorkBytes,
  TABLE_BYTES_MAX,
  WasmHost,
} from '../../../src/prover/backends/wasm/index.ts';
import { COEFFICIENT_BYTES, G1_BYTES, G2_BYTES, type ZkeyFile } from '../../../src/prover/formats/index.ts';
import { RESERVED_BYTES } from '../../../src/prover/kernels/index.ts';
import type { Region } from '../../../src/prover/kernels/memory-regions.ts';
import { type PointTable, precomputeWorkBytes, readWorkBytes, tableBytes } from '../../../src/prover/msm/index.ts';
import { selectKernels } from '../../../src/prover/node/index.ts';
import { abortedError } from '../../../src/prover/threads/errors.ts';
import { allowManyListeners } from '../../../src/prover/threads/executor.ts';
import type { Call, CallOptions } from '../../../src/prover/threads/index.ts';

const selected = await selectKernels('auto');
const { kernels } = await WasmHost.create({ selected, circuitsMax: 1 });

export interface CircuitShape {
  readonly domainSize: number;
  readonly owner?: string | undefined;
  /** Memory limit of the calculator, which is trusted if this is 0 or absent. */
  readonly calculatorBytes?: number;
  /** Size of the distinct coefficients, which the key's header does not reveal. */
  readonly coefficientBytes?: number;
}

type ModelKey = ZkeyFile & { readonly coefficientBytes: number };

/** Returns a circuit whose key has only a header and section sizes. */
export function modelCircuit(digest: string, shape: CircuitShape): SharedCircuit {
  const { domainSize, owner, calculatorBytes, coefficientBytes = 0 } = shape;
  const [g1, b2, coefficients] = [G1_BYTES, G2_BYTES, COEFFICIENT_BYTES].map((bytes) => ({
    offset: 0,
    length: bytes * domainSize,
  }));
  const key = {
    file: new Uint8Array(),
    header: { wires: domainSize, publics: 1, domainSize },
    ranges: { a: g1, b1: g1, b2, c: g1, h: g1, coefficients },
    isFolded: false,
    coefficientBytes,
  };
  const witnessLimits = calculatorBytes ? { memoryBytes: calculatorBytes, timeoutMs: 1 } : undefined;
  return { digest, circuitId: digest, owner, key, witnessLimits } as unknown as SharedCircuit;
}

/** Returns the memory that suffices for any job of a circuit, in one WebAssembly memory and in total. */
export function needsOf({ key, witnessLimits }: SharedCircuit, tableBytesMax = TABLE_BYTES_MAX) {
  const plan = planKey(kernels, key, { tableBytesMax, memoryBytesMax: 2 ** 32 });
  const addressBytes = plan.keyBytes + (key as ModelKey).coefficientBytes + plan.loadBytes + batchAreaBytes(plan);
  return { addressBytes, totalBytes: addressBytes + (witnessLimits ? witnessLimits.memoryBytes + 32 * plan.wires : 0) };
}

/** Returns an input whose proof has `id` as its only public signal. */
export const inputOf = (id: string): ProofInput => ({ signals: { id } });

const resultOf = (input: ProofInput) => ({ publicSignals: ['signals' in input && input.signals.id] });
const overlaps = (a: Region, b: Region): boolean => a.at < b.at + b.bytes && b.at < a.at + a.bytes;
const contains = (a: Region, b: Region): boolean => a.at <= b.at && b.at + b.bytes <= a.at + a.bytes;

/** The effect of a call on its memory, and its result. */
interface Effect {
  /** Regions that other calls may use too, but not exclusively. */
  readonly shared?: readonly Region[];
  readonly exclusive?: readonly Region[];
  readonly secret?: Region;
  /** The region that the call wipes if it succeeds. */
  readonly wiped?: Region;
  readonly result?: unknown;
}

const pointsOf = (table: PointTable): Region => ({ at: table.at, bytes: tableBytes(kernels, table, table.points) });
const indicesOf = ({ indicesAt, points }: PointTable): Region => ({ at: indicesAt, bytes: 4 * points });

const regionsOf = ({ tables, isStreamed, quotient }: PreparedCircuit): Region[] => [
  quotient as unknown as Region,
  ...Object.values(tables).map(indicesOf),
  ...(isStreamed ? [] : Object.values(tables).map(pointsOf)),
];

function prepareEffect(step: Call<PrepareCalls>): Effect {
  const quotientBytes = (key: ZkeyFile): number => 16 * key.header.domainSize + (key as ModelKey).coefficientBytes;
  switch (step.kind) {
    case 'count-points':
      return { result: step.sources.map(({ from, to, group }) => (to - from) / (group === 'g2' ? 2 : 1)) };
    case 'measure-quotient':
      return { result: { planBytes: quotientBytes(step.key) } };
    case 'write-quotient': {
      const result = { at: step.at, bytes: quotientBytes(step.key) };
      return { exclusive: [result, { at: step.workAt, bytes: planWorkBytes(kernels) }], result };
    }
    case 'read-points':
      return {
        exclusive: [pointsOf(step.table), indicesOf(step.table), { at: step.workAt, bytes: readWorkBytes(kernels) }],
      };
    case 'precompute': {
      const work = { at: step.workAt, bytes: precomputeWorkBytes(kernels, step.table.group) };
      return { shared: [pointsOf(step.source), pointsOf(step.table)], exclusive: [work] };
    }
    default:
      return {};
  }
}

function effectOf(call: Call<ThreadCalls>): Effect {
  switch (call.kind) {
    case 'prepare':
      return prepareEffect(call.step);
    case 'wipe':
      return { exclusive: [call], wiped: call };
    case 'prove': {
      const { prepared } = call.circuit;
      const secret = { at: call.areaAt, bytes: prepared.proof.bytes };
      return { shared: regionsOf(prepared), exclusive: [secret], secret, wiped: secret, result: resultOf(call.input) };
    }
    case 'prove-slice': {
      const { prepared } = call.circuit;
      const secret = { at: call.stateAt, bytes: batchAreaBytes(prepared) };
      const result = call.items.map(({ position, input }) => ({ position, ...resultOf(input) }));
      return { shared: regionsOf(prepared), exclusive: [secret], secret, result };
    }
    case 'write-witness': {
      const secret = { at: call.areaAt, bytes: 32 * call.circuit.key.header.wires };
      return { exclusive: [secret], secret, result: resultOf(call.input) };
    }
    case 'estimate-msms': {
      const costs = Object.entries(call.prepared.tables).map(([name, { points }]) => [
        name,
        { points, blockPoints: points, cumulative: [0, 20 * points] },
      ]);
      return { shared: regionsOf(call.prepared), result: Object.fromEntries(costs) };
    }
    case 'quotient': {
      const secret = { at: call.areaAt, bytes: call.prepared.proof.bytes };
      return { shared: [secret, ...regionsOf(call.prepared)], secret };
    }
    case 'msm': {
      const { prepared, part, areaAt, workAt: at, wipeBytes } = call;
      const secret = { at, bytes: partWorkBytes(kernels, prepared, prepared.tables[part.name], part.to - part.from) };
      // Make the precomputed table due after one proof.
      Atomics.add(prepared.usage, MSM_NAMES.indexOf(part.name), BigInt(2_000 * (part.to - part.from)));
      const shared = [{ at: areaAt, bytes: prepared.proof.work }, ...regionsOf(prepared)];
      return { shared, exclusive: [secret], secret, wiped: { at, bytes: wipeBytes }, result: part };
    }
    default:
      return { result: {} };
  }
}

interface ModelMemory {
  readonly memory: WebAssembly.Memory;
  /** The allocated regions by address. */
  readonly allocated: Map<number, Region>;
  /** Addresses of the marker bytes in those regions. */
  readonly markers: Set<number>;
  sizeBytes: number;
}

export interface ModelCall extends Effect {
  readonly call: Call<ThreadCalls>;
  readonly memory: ModelMemory | undefined;
  readonly regions: readonly Region[];
  /** Ends the call. If it was cancelled or its thread crashes, it writes its secrets now and wipes nothing. */
  end(crashes?: boolean): void;
}

/** The model to which each memory was shared. The prover creates its own hosts, so their methods report to it. */
const watchers = new WeakMap<WebAssembly.Memory, (region: Region, isFreed: boolean) => void>();
const { allocate, free } = WasmHost.prototype;
WasmHost.prototype.allocate = function (bytes) {
  const region = allocate.call(this, bytes);
  watchers.get(this.kernels.memory)?.(region, false);
  return region;
};
WasmHost.prototype.free = function (region) {
  watchers.get(this.kernels.memory)?.(region, true);
  free.call(this, region);
};

export class ModelThreads implements ProvingThreads<ThreadCalls> {
  readonly threads: number;
  readonly scheduler: Scheduler;
  readonly backend: WasmBackend;
  /** The calls that have not been released, in order of submission. The first `threads` of them are running. */
  readonly calls: ModelCall[] = [];
  readonly memories = new Map<number, ModelMemory>();
  readonly waiting = 0;
  replacements = 0;
  readonly #violations: string[] = [];
  #lastId = 0;

  constructor({ threads, memoryBytesMax = 2 ** 36, ...options }: Partial<HostOptions> & { readonly threads: number }) {
    this.threads = threads;
    this.scheduler = new Scheduler(this, { queueMax: 1_000, memoryBytesMax });
    this.backend = new WasmBackend({ selected, circuitsMax: 8, ...options }, this, this.scheduler);
  }

  get running(): number {
    return Math.min(this.threads, this.calls.length);
  }

  run(call: Call<ThreadCalls>, { signal, onReleased, onEvent }: CallOptions<'witness'>): Promise<never> {
    return new Promise((resolve, reject) => {
      const onAbort = (): void => reject(abortedError());
      if (signal?.aborted) {
        onReleased?.();
        return onAbort();
      }
      if (call.kind === 'prove' || call.kind === 'write-witness') onEvent?.('witness');
      const effect = effectOf(call);
      const memory = 'memory' in call ? this.memories.get(call.memory) : undefined;
      const end = (crashes = false): void => {
        this.calls.splice(this.calls.indexOf(entry), 1);
        signal?.removeEventListener('abort', onAbort);
        if (memory) write(memory, effect.secret, crashes || signal?.aborted ? undefined : effect.wiped);
        if (crashes) reject(new ZkraftError('prover_crashed', 'injected thread crash'));
        else resolve(effect.result as never);
        onReleased?.();
      };
      const entry = { call, memory, end, regions: [...(effect.shared ?? []), ...(effect.exclusive ?? [])], ...effect };
      this.#checkCall(entry);
      this.calls.push(entry);
      this.#checkLimit();
      allowManyListeners(signal);
      signal?.addEventListener('abort', onAbort);
    });
  }

  share(value: unknown): number {
    const memory: ModelMemory = {
      memory: value as WebAssembly.Memory,
      allocated: new Map(),
      markers: new Set(),
      sizeBytes: 0,
    };
    watchers.set(memory.memory, (region, isFreed) => {
      const isUsed = this.calls.some(
        (call) => call.memory === memory && call.regions.some((used) => overlaps(used, region)),
      );
      this.#check(!isUsed, `a region was ${isFreed ? 'freed' : 'allocated'} while a call was using it`);
      this.#checkWiped(memory, region);
      if (isFreed) memory.allocated.delete(region.at);
      else memory.allocated.set(region.at, region);
      memory.sizeBytes = Math.max(memory.sizeBytes, region.at + region.bytes - RESERVED_BYTES);
      this.#checkLimit();
    });
    this.memories.set(++this.#lastId, memory);
    return this.#lastId;
  }

  async replaceThreads(): Promise<void> {
    this.replacements += 1;
    this.#checkIdle();
    this.memories.clear();
  }

  async close(): Promise<void> {}

  /** Lets the prover react, and asserts that there has been no violation. */
  async settle(): Promise<void> {
    await nextTurn();
    assert.deepEqual(this.#violations, []);
  }

  /** Ends calls in order, until only calls for which `isHeld` returns true remain. */
  async runExcept(isHeld: (call: Call<ThreadCalls>) => boolean = () => false): Promise<void> {
    for (;;) {
      await this.settle();
      const next = this.calls.find(({ call }) => !isHeld(call));
      if (next === undefined) return;
      next.end();
    }
  }

  /** Asserts that nothing but idle keys remains. */
  async assertIdle(): Promise<void> {
    this.#checkIdle();
    await this.settle();
    const { running, waiting, usedBytes, memories } = this.scheduler;
    assert.deepEqual({ running, waiting, usedBytes }, { running: 0, waiting: 0, usedBytes: memories.idleBytes });
  }

  #check(condition: boolean, violation: string): void {
    if (!condition) this.#violations.push(violation);
  }

  #checkCall({ call, memory, regions, exclusive = [] }: ModelCall): void {
    const allocated = [...(memory?.allocated.values() ?? [])];
    this.#check(
      regions.every((used) => allocated.some((region) => contains(region, used))),
      `${call.kind} uses memory that is not allocated`,
    );
    for (const other of this.calls.filter((each) => each.memory === memory)) {
      const conflicts =
        exclusive.some((a) => other.regions.some((b) => overlaps(a, b))) ||
        other.exclusive?.some((a) => regions.some((b) => overlaps(a, b)));
      this.#check(!conflicts, `${call.kind} and ${other.call.kind} use the same addresses`);
      if (call.kind === 'msm' && call.part.name === 'h' && other.call.kind === 'quotient')
        this.#check(call.areaAt !== other.call.areaAt, 'the MSM over H started before the quotient ended');
    }
    if (call.kind !== 'finish') return;
    for (const name of MSM_NAMES) {
      const parts = call.parts
        .filter((part) => part.name === name)
        .map(({ point }) => point as unknown as { from: number; to: number });
      const end = parts.sort((a, b) => a.from - b.from).reduce((at, { from, to }) => (from === at ? to : -1), 0);
      this.#check(
        end === call.circuit.prepared.tables[name].points,
        `the parts of ${name} do not cover its table once`,
      );
    }
  }

  #checkLimit(): void {
    let bytes = 0;
    for (const { sizeBytes } of this.memories.values()) bytes += sizeBytes;
    for (const { call } of this.calls)
      if ('circuit' in call && call.kind !== 'finish') bytes += call.circuit?.witnessLimits?.memoryBytes ?? 0;
    this.#check(bytes <= this.scheduler.memoryBytesMax, `the memories and calculators take ${bytes} bytes`);
  }

  #checkWiped({ memory, markers }: ModelMemory, region: Region): void {
    for (const at of markers) {
      if (!contains(region, { at, bytes: 1 })) continue;
      this.#check(new Uint8Array(memory.buffer)[at] === 0, 'a secret was not wiped');
      markers.delete(at);
    }
  }

  #checkIdle(): void {
    for (const { call } of this.calls) this.#check(!('memory' in call), `${call.kind} outlived its job`);
    for (const memory of this.memories.values()) this.#checkWiped(memory, { at: 0, bytes: 2 ** 32 });
  }
}

/** Writes a few markers from the first to the last byte of `secret`, and then zeroes all markers in `wiped`. */
function write({ memory, markers }: ModelMemory, secret: Region | undefined, wiped: Region | undefined): void {
  const bytes = new Uint8Array(memory.buffer);
  for (let i = 0; secret && i <= 4; i++) {
    const at = secret.at + Math.floor((i * (secret.bytes - 1)) / 4);
    markers.add(at);
    bytes[at] = 1;
  }
  if (wiped) for (const at of markers) if (contains(wiped, { at, bytes: 1 })) bytes[at] = 0;
}
