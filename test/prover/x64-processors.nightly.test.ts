/**
 * Runs `zkraft prove` with this Node on older x64 processors, under QEMU's user-mode emulator, which faults on an
 * instruction that its model lacks.
 */
import assert from 'node:assert/strict';
import { execFile, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { before, describe, it } from 'node:test';
import { promisify } from 'node:util';
import { debianSources, unpackPackages } from '../../scripts/setup/debian-packages.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { NATIVE_SKIP } from '../support/kernels.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const QEMU = join(PACKAGE_ROOT, '.cache', 'qemu-x86_64');
const hasDebianTools = spawnSync('apt-get', ['--version']).status === 0;
const dataDir = temporaryDirectory('x64');

/** Extracts the emulator, which Debian 13 links statically. Installs nothing. */
function download(): void {
  mkdirSync(join(PACKAGE_ROOT, '.cache'), { recursive: true });
  const scratch = mkdtempSync(`${QEMU}-`);
  try {
    const root = unpackPackages(scratch, { install: [], only: ['qemu-user'], sources: debianSources('trixie') });
    renameSync(join(root, 'usr/bin/qemu-x86_64'), QEMU);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

/** Returns the kernel tier that the command reports, and the proof's external hash. The command fails unless it has verified the proof. */
async function prove(cpu: string, kernel: string): Promise<[string, string]> {
  const out = temporaryDirectory('proof');
  const args = ['prove', '--leaves=examples/leaves.json', '--index=3', '--depth=4', '--external-hash=7'];
  args.push(`--data-dir=${dataDir}`, `--out=${out}`, '--json');
  const options = { cwd: PACKAGE_ROOT, env: { ZKRAFT_ZKP_KERNEL: kernel } };
  const { stdout } = await promisify(execFile)(
    QEMU,
    ['-cpu', cpu, process.execPath, 'dist/src/cli/main.js', ...args],
    options,
  );
  return [JSON.parse(stdout).kernel, JSON.parse(readFileSync(join(out, 'public.json'), 'utf8'))[1]];
}

const skip = NATIVE_SKIP || (!hasDebianTools && 'needs apt-get, to download QEMU');

describe('on emulated x64 processors', { skip }, () => {
  before(async () => {
    if (!existsSync(QEMU)) download();
    await putMerkleKeys(join(dataDir, 'artifacts'), [4]);
  });

  // The last model has AVX2, but its operating system does not save the registers.
  const models = { Nehalem: 'AVX2', SandyBridge: 'AVX2', 'Haswell,-fma': 'FMA', 'Haswell,-xsave': 'AVX2' };
  for (const [cpu, missing] of Object.entries(models)) {
    it(`${cpu} rejects a request for native with the reason, and proves with the default kernels`, async () => {
      await assert.rejects(prove(cpu, 'native'), {
        signal: null,
        stdout: new RegExp(`the CPU does not support ${missing}; use auto`),
      });
      assert.equal((await prove(cpu, 'auto'))[1], '7');
    });
  }

  it('on Haswell, the first processor with AVX2, native proves with avx2', async () => {
    assert.deepEqual(await prove('Haswell', 'native'), ['avx2', '7']);
  });

  it('Haswell rejects a request for avx512 with the reason and a remedy', async () => {
    await assert.rejects(prove('Haswell', 'avx512'), {
      signal: null,
      stdout:
        /kernel avx512 cannot run here: the CPU does not support AVX-512 \(F, DQ and VL\); use native, which selects avx2 here/,
    });
  });
});
