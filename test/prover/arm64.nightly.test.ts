/**
 * Runs the kernels and the prover on Debian 13's arm64 Node, under QEMU's user-mode emulator. V8 generates other
 * instructions there, in particular for the fused multiply-add. The emulator does not reproduce the weaker memory
 * ordering of Arm processors. Without binfmt_misc, the emulated Node cannot start child processes.
 */
import assert from 'node:assert/strict';
import { execFile, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, renameSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { debianSources, unpackPackages } from '../../scripts/setup/debian-packages.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { loadCircuit } from '../../src/prover/index.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const ROOT = join(PACKAGE_ROOT, '.cache', 'arm64');
const DEPTH = 4;
const hasDebianTools = spawnSync('apt-get', ['--version']).status === 0;

/** Extracts Node with its libraries, and the emulator, which Debian 13 links statically. Installs nothing. */
function download(): void {
  mkdirSync(join(PACKAGE_ROOT, '.cache'), { recursive: true });
  const scratch = mkdtempSync(`${ROOT}-`);
  try {
    const sources = debianSources('trixie');
    const root = unpackPackages(join(scratch, 'guest'), { install: ['nodejs'], sources, architecture: 'arm64' });
    const host = unpackPackages(join(scratch, 'host'), { install: [], only: ['qemu-user'], sources });
    renameSync(join(host, 'usr/bin/qemu-aarch64'), join(root, 'qemu'));
    // The program names its loader as /lib/ld-linux-aarch64.so.1.
    if (!existsSync(join(root, 'lib'))) symlinkSync('usr/lib', join(root, 'lib'));
    renameSync(root, ROOT);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

/** Runs a compiled script with the arm64 Node, and returns its output. Rejects if it exits with an error. */
async function emulate(flags: readonly string[], script: string, ...args: string[]): Promise<string> {
  const node = [join(ROOT, 'usr/bin/node'), ...flags, fileURLToPath(new URL(script, import.meta.url)), ...args];
  // The default model has pointer authentication, which is very slow to emulate. This one is that of AWS Graviton2.
  return (await promisify(execFile)(join(ROOT, 'qemu'), ['-cpu', 'neoverse-n1', '-L', ROOT, ...node], { env: {} }))
    .stdout;
}

describe('on emulated arm64', { skip: !hasDebianTools && 'needs apt-get, to download Node and QEMU' }, () => {
  before(() => existsSync(ROOT) || download());
  after(closeSnarkjs);

  it('each kernel tier passes its known-answer tests, and makes a proof that snarkjs accepts on the host', async (t) => {
    const dir = temporaryDirectory('arm64');
    const { verificationKey } = await loadCircuit(await putMerkleKeys(dir, [DEPTH]), `merkle-${DEPTH}`);
    const output = await emulate([], 'scripts/prove-with-each-tier.js', dir, String(DEPTH));
    const { arch, version, automatic, proofs } = JSON.parse(output);
    t.diagnostic(`Node ${version} on ${arch} selects ${automatic}`);
    assert.deepEqual([arch, automatic], ['arm64', 'fma2']);
    assert.deepEqual(proofs.map(({ kernel }: { kernel: string }) => kernel).sort(), ['fma2', 'int2']);
    for (const { kernel, reasons, proof, publicSignals, isAccepted } of proofs) {
      assert.ok(reasons.includes(`${kernel}: known-answer tests passed`), reasons.join('; '));
      assert.equal(await snarkjsVerify(verificationKey, publicSignals, proof), true, kernel);
      assert.equal(isAccepted, true, kernel);
    }
  });

  // V8 compiles WebAssembly with a baseline compiler first, and a short run could end before the optimizing one is used.
  for (const [compiler, flags] of Object.entries({ baseline: ['--liftoff-only'], optimizing: ['--no-liftoff'] })) {
    it(`the field kernels and the butterflies match BigInt arithmetic with V8's ${compiler} compiler`, async () => {
      for (const file of ['kernels/fields.test.js', 'kernels/butterflies.test.js']) {
        assert.match(await emulate([...flags, '--test-reporter=tap'], file), /^# pass [1-9]\d*\n# fail 0$/m);
      }
    });
  }
});
