/** Downloads Debian 12's own Mesa 22.3, whose software adapter Dawn rejects, and runs the commands that use a GPU. */
import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { before, describe, it } from 'node:test';
import { debianSources, unpackPackages } from '../../../../scripts/setup/debian-packages.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { runOnHost, type VulkanHost, WITHOUT_NAMESPACES } from './vulkan-host.ts';

const isBookworm = existsSync('/etc/debian_version') && readFileSync('/etc/debian_version', 'utf8').startsWith('12.');
const PACKAGES = ['libvulkan1/bookworm', 'mesa-vulkan-drivers/bookworm'];

describe("Debian 12's Mesa", { skip: WITHOUT_NAMESPACES || (!isBookworm && 'needs Debian 12') }, () => {
  const dir = temporaryDirectory('mesa');
  let host: VulkanHost = {};

  before(() => {
    const root = unpackPackages(dir, { install: PACKAGES, only: PACKAGES, sources: debianSources('bookworm') });
    const directories = readdirSync(join(root, 'usr/lib')).map((name) => join(root, 'usr/lib', name));
    const drivers = { lvp: 'libvulkan_lvp.so', radeon: 'libvulkan_radeon.so' };
    host = { drivers, env: { LD_LIBRARY_PATH: directories.join(':') } };
    writeFileSync(join(dir, 'leaves'), '1\n2\n');
  });

  for (const command of [
    'info --gpu-test',
    'prove --backend webgpu --leaves ../leaves --index 1 --depth 4 --out proof',
    'info --gpu-test --zkp-gpu-adapter 0',
    'bench worker --backends wasm,webgpu',
  ]) {
    it(`zkraft ${command} gives Dawn's reason once`, () => {
      const { code, output } = runOnHost(dir, host, command.split(' '));
      assert.equal(code, 4, output);
      assert.equal(output.match(/found and rejected llvmpipe.*ArrayDynamicIndexing required/g)?.length, 1, output);
      assert.equal(output.match(/install -t bookworm-backports/g)?.length, 1, output);
      assert.doesNotMatch(output, /libvulkan1|While initializing/);
    });
  }

  const cases: Readonly<Record<string, readonly [VulkanHost, RegExp]>> = {
    "NVIDIA's devices": [{ devices: { nvidia0: '666' } }, /no Vulkan driver for them; .*--backend command/],
    WSL: [{ devices: { dxg: '666' } }, /WSL 2.*--backend command/],
    'a hidden software adapter': [{ env: { VK_LOADER_DRIVERS_DISABLE: 'lvp_*' } }, /usable: no card is visible/],
    'hidden drivers': [{ env: { VK_LOADER_DRIVERS_SELECT: 'other' } }, /unset VK_LOADER_DRIVERS_SELECT/],
    'a mistyped manifest': [{ env: { VK_DRIVER_FILES: '/none.json' } }, /manifest \/none.json is missing/],
    'a library that is no driver': [{ drivers: { other: 'libm.so.6' } }, /other_icd.json cannot be loaded/],
  };
  for (const [title, [change, expected]] of Object.entries(cases)) {
    it(`the error names the cause on a host with ${title}`, () => {
      const changed = { ...host, ...change, env: { ...host.env, ...change.env } };
      assert.match(runOnHost(dir, changed, ['info', '--gpu-test']).output, expected);
    });
  }
});
