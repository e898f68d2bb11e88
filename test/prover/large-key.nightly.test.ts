/** Tests keys that are too large for `readFile`. The tests need 5 GB of temporary disk space. */
import assert from 'node:assert/strict';
import { readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { after, it } from 'node:test';
import { builtInCircuit } from '../../bench/circuits/fixtures.ts';
import { zkraft } from '../support/cli.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { writeTiledKey } from '../support/tiled-key.ts';

const directory = temporaryDirectory('large-key');
after(closeSnarkjs);

const readJson = (...path: string[]) => JSON.parse(readFileSync(join(...path), 'utf8'));

it('snarkjs accepts a proof that "zkraft prove" computes on 8 threads from a key larger than 2 GiB', async (t) => {
  const small = await builtInCircuit('dense-16', directory, { signal: t.signal, onStage: () => {} });
  const large = { zkey: join(directory, 'large.zkey'), wtns: join(directory, 'large.wtns') };
  // The large key has a domain of 2^22 rows and about five million wires.
  const tiling = { tiles: 64, wirePairs: 2_470_000 };
  await writeTiledKey({ zkey: readFileSync(small.zkey), wtns: readFileSync(small.wtns) }, tiling, large);
  const { size } = statSync(large.zkey);
  assert.ok(size > 2 ** 31);

  const out = join(directory, 'out');
  const files = ['--zkey', large.zkey, '--wtns', large.wtns, '--out', out, '--data-dir', join(directory, 'data')];
  const run = await zkraft(['prove', ...files, '--threads', '8', '--json']);
  assert.equal(run.code, 0, run.stdout + run.stderr);
  t.diagnostic(`key of ${size} bytes, timings: ${JSON.stringify(run.json().timings_ms)}`);
  assert.ok(
    await snarkjsVerify(readJson(small.verificationKey), readJson(out, 'public.json'), readJson(out, 'proof.json')),
  );
});
