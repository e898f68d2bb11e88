/** Prepares the circuit and the inputs that `zkraft bench network` proves both locally and on the network. */
import { readFile } from 'node:fs/promises';
import { basename } from 'node:path';
import type { CircuitInput } from '../../src/client/index.ts';
import { MerkleTree } from '../../src/prover/index.ts';
import { builtInCircuit, element, type FixtureContext } from '../circuits/fixtures.ts';
import type { OwnCircuit } from '../circuits/options.ts';
import { semaphorePathSignals } from '../circuits/semaphore.ts';
import { usage } from '../options.ts';
import { loadIdentityCommitment } from '../prover/circomlibjs.ts';

export interface Workload {
  readonly name: string;
  readonly zkey: string;
  readonly wasm: string;
  readonly inputs: readonly CircuitInput[];
}

const GROUP_SIZE = 100_000;

/**
 * Returns the Semaphore circuit and the inputs of `count` members who are spread evenly over one group. Each member has
 * a different secret and message.
 */
export async function semaphoreWorkload(count: number, cacheDir: string, context: FixtureContext): Promise<Workload> {
  const name = 'semaphore-20';
  const { zkey, wasm } = await builtInCircuit(name, cacheDir, context);
  context.onStage('building the group');
  const commitmentOf = await loadIdentityCommitment();
  const members = Array.from({ length: count }, (_, i) => ({
    leafIndex: Math.floor((i * GROUP_SIZE) / count),
    secret: BigInt.asUintN(250, element(`secret ${i}`)),
  }));
  const leaves = Array.from({ length: GROUP_SIZE }, (_, i) => BigInt(i + 1));
  for (const { leafIndex, secret } of members) {
    leaves[leafIndex] = commitmentOf(secret);
    // The sibling leaf is also part of the witness, so replace its small placeholder with a full-size field element.
    leaves[leafIndex ^ 1] = element(`sibling ${leafIndex}`);
  }
  const group = await MerkleTree.build({ kind: 'lean', leaves, signal: context.signal });
  const inputs = members.map(({ leafIndex, secret }) => ({
    ...semaphorePathSignals(group.path(leafIndex)),
    secret,
    message: element(`message ${leafIndex}`),
    scope: element('scope'),
  }));
  return { name, zkey, wasm, inputs };
}

/**
 * Returns the user's circuit with the first `count` inputs of the `input` file. Rejects a file with fewer inputs,
 * because repeating an input would make proving unrealistically fast.
 */
export async function ownWorkload(count: number, { zkey, wasm, input }: OwnCircuit): Promise<Workload> {
  // Discard the parser's message, because that message can quote private input.
  const inputs: unknown = await readFile(input, 'utf8')
    .then(JSON.parse)
    .catch(() => undefined);
  if (!Array.isArray(inputs) || inputs.length < count) {
    throw usage('input', `must contain a JSON array of at least ${count} inputs; add inputs or lower --batch`);
  }
  return { name: basename(zkey, '.zkey'), zkey, wasm, inputs: inputs.slice(0, count) };
}
