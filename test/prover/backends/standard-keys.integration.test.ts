/** Tests the key files that the `command` backend gives to its program. */
import assert from 'node:assert/strict';
import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { before, it } from 'node:test';
import { lockDir, sha256Hex } from '../../../src/common/index.ts';
import { StandardKeys } from '../../../src/prover/backends/command/standard-keys.ts';
import type { SharedCircuit } from '../../../src/prover/backends/shared-circuits.ts';
import { type FileSource, openZkey, parseZkey, writeZkey } from '../../../src/prover/formats/index.ts';
import { openFile } from '../../../src/prover/node/index.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../../support/compiled-circuits.ts';
import { startHolder } from '../../support/lock-holders.ts';
import { until } from '../../support/polling.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

let folded: Uint8Array;
before(async () => {
  folded = (await cachedSetup((await cachedCompile(SQUARE_CIRCUIT)).r1cs)).zkey;
  assert.ok(openZkey(folded).isFolded);
});

/** Returns the key without folded points. Each `variant` gives a different file of the same length. */
function standard(variant?: number): Uint8Array {
  const {
    header,
    sections: { folded: _, ...sections },
  } = parseZkey(folded, { level: 'header' });
  return writeZkey({ header, sections: variant ? { ...sections, contributions: Uint8Array.of(variant) } : sections });
}

let circuits = 0;
const circuitOf = (zkey: FileSource) =>
  ({ digest: String(circuits++), key: openZkey(openFile(zkey, 'zkey')) }) as SharedCircuit;
const open = (cacheDir: string) => new StandardKeys({ cacheDir, circuitsMax: 1, queueMax: 1 }, assert.fail);
const pathIn = (keys: StandardKeys, circuit: SharedCircuit) => keys.use(circuit, {}, async (path) => path);
const filesIn = (dir: string) =>
  readdirSync(join(dir, 'standard-keys'))
    .filter((name) => name !== '.gitignore')
    .sort();

it('a folded key loses its folded points, and is written once under its digest, also across restarts', async () => {
  const dir = temporaryDirectory('keys');
  const [keys, circuit] = [open(dir), circuitOf(folded)];
  const inode = (from: StandardKeys, of: SharedCircuit) => from.use(of, {}, async (path) => statSync(path).ino);
  const inodes = await Promise.all([inode(keys, circuit), inode(keys, circuit), inode(keys, circuit)]);
  writeFileSync(join(dir, 'folded.zkey'), folded);
  inodes.push(
    await inode(open(dir), circuitOf(join(dir, 'folded.zkey'))),
    await inode(open(dir), circuitOf(standard())),
  );
  assert.equal(new Set(inodes).size, 1);
  assert.deepEqual(filesIn(dir), [`${sha256Hex(standard())}.zkey`]);
  rmSync(join(dir, 'standard-keys'), { recursive: true });
  assert.deepEqual(new Uint8Array(readFileSync(await pathIn(keys, circuit))), standard());
});

it('a copy of the wrong size is replaced at once, and any damaged copy after a restart', async () => {
  const dir = temporaryDirectory('keys');
  const keys = open(dir);
  const circuit = circuitOf(folded);
  const path = await pathIn(keys, circuit);
  writeFileSync(path, standard().subarray(0, 100));
  assert.deepEqual(new Uint8Array(readFileSync(await pathIn(keys, circuit))), standard());
  writeFileSync(path, standard().reverse());
  assert.deepEqual(new Uint8Array(readFileSync(await pathIn(open(dir), circuit))), standard());
});

it('a blob of a store is linked, but a file that can be overwritten is copied', async () => {
  const dir = temporaryDirectory('keys');
  const [keys, blob, file] = [open(dir), join(dir, sha256Hex(standard(1))), join(dir, 'circuit.zkey')];
  writeFileSync(blob, standard(1));
  const link = await pathIn(keys, circuitOf(blob));
  assert.deepEqual([readlinkSync(link), basename(link).startsWith(basename(blob))], [blob, true]);
  writeFileSync(file, standard(2));
  const old = await pathIn(keys, circuitOf(file));
  writeFileSync(file, standard(3));
  const current = await pathIn(keys, circuitOf(file));
  assert.deepEqual(
    [old, current].map((path) => new Uint8Array(readFileSync(path))),
    [standard(2), standard(3)],
  );
});

it('idle keys and the files of dead processes are evicted, but not a key that another prover uses [mutant:standard-keys-unbounded]', async () => {
  const dir = temporaryDirectory('keys');
  const keys = open(dir);
  await open(dir).use(circuitOf(standard(1)), {}, async (used) => {
    const dead = `${await pathIn(keys, circuitOf(standard(2)))}.dead.lock`;
    await (await startHolder(dirname(dead), basename(dead))).kill();
    writeFileSync(`${dead}.partial.tmp`, '');
    for (const variant of [3, 4, 5]) await pathIn(keys, circuitOf(standard(variant)));
    assert.ok(existsSync(used));
  });
  assert.deepEqual(filesIn(dir), [1, 4, 5].map((variant) => `${sha256Hex(standard(variant))}.zkey`).sort());
  assert.equal(keys.circuits.length, 1);
});

it('a key that another process is just evicting is written again', async () => {
  const dir = temporaryDirectory('keys');
  const [keys, circuit] = [open(dir), circuitOf(folded)];
  const path = await pathIn(keys, circuit);
  const eviction = await lockDir(dirname(path), { file: 'eviction', field: '', code: 'internal' });
  const found = keys.use(circuit, {}, async () => existsSync(path));
  await until(() => filesIn(dir).length === 3);
  rmSync(path);
  eviction.release();
  assert.ok((await found) && existsSync(path));
});

it('a cancelled write leaves no file, and does not fail another proof of the circuit', async () => {
  const dir = temporaryDirectory('keys');
  const [keys, circuit, cancel] = [open(dir), circuitOf(folded), new AbortController()];
  const onProgress = (_: string, fraction: number) => fraction > 0.6 && cancel.abort();
  const cancelled = keys.use(circuit, { signal: cancel.signal, onProgress }, assert.fail);
  const other = pathIn(keys, circuit);
  await assert.rejects(cancelled, isCodedError('prover_aborted'));
  const name = basename(await other);
  assert.deepEqual(filesIn(dir), [name]);
});

it('a directory that other users can write to is not used', async () => {
  const [cacheDir, temporary, warnings] = [temporaryDirectory('keys'), temporaryDirectory('keys'), [] as string[]];
  mkdirSync(join(cacheDir, 'standard-keys'));
  chmodSync(join(cacheDir, 'standard-keys'), 0o777);
  const settings = { cacheDir, circuitsMax: 1, queueMax: 1, onWarning: (text: string) => warnings.push(text) };
  const keys = new StandardKeys(settings, async () => temporary);
  for (const variant of [1, 2]) assert.equal(dirname(await pathIn(keys, circuitOf(standard(variant)))), temporary);
  assert.equal(warnings.length, 1);
  assert.match(`${warnings}`, /another user can write to it/);
});
