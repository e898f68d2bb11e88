/** Checks the memory use of a prepared depth-20 key in fresh processes, and reports the preparation times. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { after, before, describe, it, type TestContext } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { type MerkleKeys, makeMerkleKeys } from '../../../support/merkle-circuits.ts';
import type { Preparation } from './prepare-key-child.ts';

const DEPTH = 20;
const MEMORY_MAX_BYTES = 150e6;

const script = fileURLToPath(new URL('./prepare-key-child.js', import.meta.url));

describe(`preparation of the depth-${DEPTH} Merkle proving key`, () => {
  let keys: MerkleKeys;
  before(async () => {
    keys = await makeMerkleKeys(DEPTH);
  });
  after(() => keys.remove());

  const prepare = async (t: TestContext, threads: number): Promise<Preparation> => {
    const args = [script, keys.dir, `merkle-${DEPTH}`, String(threads)];
    const { stdout } = await promisify(execFile)(process.execPath, args);
    const preparation = JSON.parse(stdout) as Preparation;
    const { startMs, warmMs, warmCpuMs, rssBytes } = preparation;
    t.diagnostic(
      `${threads} threads: started in ${startMs.toFixed()} ms; key ready in ${warmMs.toFixed()} ms, ` +
        `${warmCpuMs.toFixed()} ms of CPU; RSS grew by ${(rssBytes / 1e6).toFixed(1)} MB`,
    );
    return preparation;
  };

  it('loading a proving key and precomputing its tables adds at most 150 MB of resident memory, with either one or four threads', async (t) => {
    const [one, four] = [await prepare(t, 1), await prepare(t, 4)];
    assert.ok(one.rssBytes <= MEMORY_MAX_BYTES, `${one.rssBytes} bytes`);
    assert.ok(four.rssBytes <= MEMORY_MAX_BYTES, `${four.rssBytes} bytes in four threads`);
  });
});
