/** Tests `circuitFromFiles` and `proveWitness` with files that snarkjs generated. */

import assert from 'node:assert/strict';
import { appendFileSync, truncateSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { after, describe, it } from 'node:test';
import { pathToFileURL } from 'node:url';
import { inspect } from 'node:util';
import { viewOf, writeInteger } from '../../src/common/index.ts';
import { circuitFromFiles, createProver, type FileSource, type ProveResult } from '../../src/prover/internal.ts';
import { areaCircuit } from '../support/area-circuit.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { BLS12_381_R, closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { writeTiledKey } from '../support/tiled-key.ts';
import { writeWtns } from '../support/wtns.ts';

const { zkey, wasm, wtns, input, verificationKey, uncontributedZkey } = await areaCircuit();
const directory = temporaryDirectory('circuit-files');
const prover = await createProver({ threads: 2 });
after(async () => {
  await Promise.all([prover.close(), closeSnarkjs()]);
});

let fileCount = 0;
function write(bytes: Uint8Array): string {
  const path = join(directory, `file ${fileCount++}`);
  writeFileSync(path, bytes);
  return path;
}

function toShared(bytes: Uint8Array): Uint8Array {
  const shared = new Uint8Array(new SharedArrayBuffer(bytes.length));
  shared.set(bytes);
  return shared;
}

async function assertValid({ proof, publicSignals }: ProveResult, key = verificationKey): Promise<void> {
  assert.deepEqual(publicSignals, ['42']);
  assert.ok(await snarkjsVerify(key, publicSignals, proof));
}

describe('circuitFromFiles', () => {
  const forms: Record<string, (bytes: Uint8Array) => FileSource> = {
    'relative paths': (bytes) => relative('.', write(bytes)),
    'file URLs': (bytes) => pathToFileURL(write(bytes)),
    'file URL strings': (bytes) => pathToFileURL(write(bytes)).href,
    ArrayBuffers: (bytes) => Uint8Array.from(bytes).buffer,
    SharedArrayBuffers: (bytes) => toShared(bytes).buffer,
    'unaligned DataViews': (bytes) => new DataView(Uint8Array.from([9, ...bytes, 9]).buffer, 1, bytes.length),
  };
  for (const [name, convert] of Object.entries(forms)) {
    it(`the prover accepts the key, the witness calculator and the witness as ${name}`, async () => {
      // Use a distinct digest, so that the prover loads the key from this source instead of reusing its cached copy.
      const circuit = { ...(await circuitFromFiles({ zkey: convert(zkey), wasm: convert(wasm) })), digest: name };
      await assertValid(await prover.prove(circuit, input));
      await assertValid(await prover.proveWitness(circuit, convert(wtns)));
    });
  }

  it('circuitFromFiles rejects a missing file, a directory, an HTTP URL or a number with an error that names the option', async () => {
    for (const field of ['zkey', 'wasm']) {
      for (const [source, code] of [
        [join(directory, 'absent'), 'file_not_found'],
        [directory, 'file_invalid'],
        ['http://127.0.0.1:1/file', 'file_invalid'],
        [7, 'file_invalid'],
      ]) {
        await assert.rejects(circuitFromFiles({ zkey, wasm, [field]: source }), { code, field });
      }
    }
  });

  it('a wrong calculator or witness is refused for its signature, although it is too large to read', async () => {
    const path = write(Buffer.from('ptau'));
    truncateSync(path, 2 ** 31);
    const details = { reason: 'signature' };
    await assert.rejects(circuitFromFiles({ zkey, wasm: path }), { code: 'circuit_wasm_invalid', details });
    await assert.rejects(prover.proveWitness(await circuitFromFiles({ zkey }), path), {
      code: 'wtns_invalid',
      details,
    });
  });

  it('the prover rejects a key file that changed after circuitFromFiles opened it', async () => {
    const path = write(zkey);
    const circuit = await circuitFromFiles({ zkey: path });
    appendFileSync(path, 'x');
    await assert.rejects(prover.proveWitness(circuit, wtns), isCodedError('file_invalid', /zkey file changed/));
  });

  it('circuitFromFiles rejects a key that has no phase 2 contribution unless allowInsecureKey is set', async () => {
    const files = { zkey: uncontributedZkey, wasm };
    await assert.rejects(circuitFromFiles(files), isCodedError('key_refused', /contribution/));
    const circuit = await circuitFromFiles({ ...files, allowInsecureKey: true });
    await prover.warm(circuit);
    await assertValid(await prover.prove(circuit, input), circuit.verificationKey);
  });

  it('prove() recommends proveWitness for a circuit without a witness calculator', async () => {
    const circuit = await circuitFromFiles({ zkey });
    await assert.rejects(prover.prove(circuit, input), isCodedError('circuit_wasm_invalid', /proveWitness/));
  });
});

describe('proveWitness', () => {
  it("proveWitness does not modify the caller's buffer", async () => {
    const circuit = await circuitFromFiles({ zkey });
    await using inline = await createProver({ threads: 0 });
    for (const instance of [prover, inline]) {
      for (const bytes of [Buffer.from(wtns), toShared(wtns)]) {
        await assertValid(await instance.proveWitness(circuit, bytes));
        assert.equal(Buffer.compare(bytes, wtns), 0);
      }
    }
  });

  const SECRET = 987654321987n;
  const MODULUS_OFFSET = 28;
  const otherField = writeWtns([1n, SECRET, SECRET, 1n]);
  writeInteger(viewOf(otherField), MODULUS_OFFSET, BLS12_381_R);
  for (const [problem, bytes, message] of [
    ['violates a constraint', writeWtns([1n, 42n, SECRET, 7n]), /satisfies the circuit/],
    ['belongs to another circuit', writeWtns([1n, 42n, 6n, 7n, SECRET]), /has 5 wires, but the zkey has 4/],
    ['uses another field', otherField, /BN254/],
  ] as const) {
    it(`proveWitness rejects a witness that ${problem}, without quoting its values`, async () => {
      const circuit = await circuitFromFiles({ zkey });
      // The second key is large enough for the proof to be split across the threads.
      const tiled = { zkey: join(directory, `${problem}.zkey`), wtns: join(directory, 'tiled.wtns') };
      await writeTiledKey({ zkey, wtns }, { tiles: 256, wirePairs: 0 }, tiled);
      for (const each of [circuit, await circuitFromFiles({ zkey: tiled.zkey })]) {
        await assert.rejects(
          prover.proveWitness(each, bytes),
          (error) => isCodedError('wtns_invalid', message)(error) && !inspect(error).includes(`${SECRET}`),
        );
      }
    });
  }
});
