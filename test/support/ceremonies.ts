/** The steps of a phase 2 ceremony on files in memory, with zkraft and with snarkjs. */
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { mock } from 'node:test';
import { type PtauOptions, writePtau } from '../../bench/internal/ceremony/ptau.ts';
import { parseR1cs } from '../../src/prover/formats/index.ts';
import {
  applyBeacon,
  type CeremonyOptions,
  contributeToKey,
  domainSizeOf,
  foldKey,
  initCeremony,
  type KeyOutput,
  verifyCeremony,
} from '../../src/prover/setup/index.ts';
import { inMemory, loadSnarkjs, type MemoryFile } from './snarkjs-oracle.ts';
import { temporaryDirectory } from './temporary-directory.ts';

export type CeremonyInputs = Readonly<Record<'r1cs' | 'ptau', Uint8Array>>;

export interface Beacon {
  readonly name?: string;
  readonly hash: Uint8Array;
  readonly iterationsExp: number;
}

export const BEACON: Beacon = { name: 'beacon', hash: Buffer.from('0123456789abcdef', 'hex'), iterationsExp: 10 };

export interface CeremonyTool {
  init(inputs: CeremonyInputs): Promise<Uint8Array>;
  contribute(zkey: Uint8Array, name?: string): Promise<Uint8Array>;
  beacon(zkey: Uint8Array, beacon?: Beacon): Promise<Uint8Array>;
  /** Returns the circuit's hash and then that of each contribution, in hex. Rejects if the key does not verify. */
  verify(zkey: Uint8Array, inputs: CeremonyInputs): Promise<string[]>;
}

/** Returns a circuit with a powers-of-tau file of known secrets. By default, the circuit's domain fills the file. */
export async function withPtau(r1cs: Uint8Array, options: Partial<PtauOptions> = {}): Promise<CeremonyInputs> {
  const path = join(temporaryDirectory('ptau'), 'insecure.ptau');
  await writePtau(path, { domainSize: domainSizeOf(parseR1cs(r1cs)), ...options });
  return { r1cs, ptau: new Uint8Array(await readFile(path)) };
}

async function collected(write: (out: KeyOutput) => Promise<unknown>): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  await write(async (chunks) => {
    for await (const chunk of chunks) parts.push(Uint8Array.from(chunk));
  });
  return new Uint8Array(Buffer.concat(parts));
}

export const zkraftWith = (options: CeremonyOptions) =>
  ({
    init: (inputs) => collected((out) => initCeremony({ ...inputs, out }, options)),
    contribute: (zkey, name?: string) => collected((out) => contributeToKey({ zkey, out, name }, options)),
    beacon: (zkey, beacon = BEACON) => collected((out) => applyBeacon({ zkey, out, ...beacon }, options)),
    async verify(zkey, inputs) {
      const { circuitHash, contributions } = await verifyCeremony({ zkey, ...inputs }, options);
      return [circuitHash, ...contributions.map(({ hash }) => hash)].map((hash) => Buffer.from(hash).toString('hex'));
    },
    fold: (zkey: Uint8Array, r1cs: Uint8Array) => collected((out) => foldKey({ zkey, r1cs, out }, options)),
  }) satisfies CeremonyTool & { fold: unknown };

/** zkraft on the calling thread. */
export const ours = zkraftWith({ threads: 0 });

/** Runs a function of snarkjs that writes a file, and returns the file. */
export async function written(
  write: (file: MemoryFile, api: Awaited<ReturnType<typeof loadSnarkjs>>) => Promise<unknown>,
): Promise<Uint8Array> {
  const file = inMemory();
  await write(file, await loadSnarkjs());
  return Uint8Array.from(file.data ?? assert.fail('snarkjs wrote nothing'));
}

export const snarkjs = {
  init: ({ r1cs, ptau }) => written((to, { zKey }) => zKey.newZKey(inMemory(r1cs), inMemory(ptau), to)),
  contribute: (zkey, name?: string) => written((to, { zKey }) => zKey.contribute(inMemory(zkey), to, name, 'entropy')),
  beacon: (zkey, { name, hash, iterationsExp } = BEACON) =>
    written((to, { zKey }) => zKey.beacon(inMemory(zkey), to, name, Buffer.from(hash).toString('hex'), iterationsExp)),
  async verify(zkey, { r1cs, ptau }) {
    const { zKey } = await loadSnarkjs();
    const lines: string[] = [];
    const log = (line: string) => lines.push(line);
    // snarkjs prints some of its reasons instead of logging them.
    const printing = mock.method(console, 'log', log);
    const isValid = await zKey
      .verifyFromR1cs(inMemory(r1cs), inMemory(ptau), inMemory(zkey), { debug() {}, info: log, error: log })
      .finally(() => printing.mock.restore());
    assert.ok(isValid, `snarkjs rejects the key: ${lines.at(-1)}`);
    const hashesAfter = (title: RegExp) =>
      lines.filter((line) => title.test(line)).map((line) => line.replace(/^.*\n|\s/g, ''));
    return [...hashesAfter(/^Circuit Hash/), ...hashesAfter(/^contribution #/).reverse()];
  },
  /** Contributes in the format of bellman, which omits the highest power of tau from the H points. */
  async contributeAsBellman(zkey: Uint8Array) {
    const challenge = await written((to, { zKey }) => zKey.exportBellman(inMemory(zkey), to));
    const response = await written(async (to, { zKey, curves }) =>
      zKey.bellmanContribute(await curves.getCurveFromName('bn128'), inMemory(challenge), to, 'entropy'),
    );
    return await written((to, { zKey }) => zKey.importBellman(inMemory(zkey), inMemory(response), to, 'bellman'));
  },
} satisfies CeremonyTool & { contributeAsBellman: unknown };

/** Asserts that two files are equal. `assert.deepEqual` would take minutes to describe the difference of large ones. */
export function assertSameBytes(actual: Uint8Array, expected: Uint8Array): void {
  assert.equal(actual.length, expected.length, 'the lengths differ');
  const first = actual.findIndex((byte, i) => byte !== expected[i]);
  assert.equal(first, -1, `the files differ at byte ${first} of ${actual.length}`);
}
