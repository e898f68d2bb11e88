/** Produces each cause of a missing card with the real Dawn, Vulkan loader and software drivers. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { imageOf } from '../../../docker/dockerfile.ts';
import { gpuAdapters } from '../../../support/gpu-adapters.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { DEVICE_GID, runOnHost, type VulkanHost, WITHOUT_NAMESPACES } from './vulkan-host.ts';

const libraries = gpuAdapters[0]?.env.LD_LIBRARY_PATH ?? '';
const skip = WITHOUT_NAMESPACES || (!libraries && 'the Vulkan loader is missing; run npm run gpu:adapters');
const hasLoader = /libvulkan\.so\.1/.test(String(spawnSync('/sbin/ldconfig', ['-p']).stdout));
const SOFTWARE = join(libraries, 'libvk_swiftshader.so');
const NVIDIA = { nvidia0: '666', nvidiactl: '666' };

describe('a host without a usable card', { skip }, () => {
  const dir = temporaryDirectory('vulkan');

  function info(host: VulkanHost, ...flags: string[]): string {
    const env = { LD_LIBRARY_PATH: libraries, ...host.env };
    const { code, output } = runOnHost(dir, { ...host, env }, ['info', '--json', ...flags]);
    assert.equal(code, 0, output);
    return output;
  }

  it('no loader', { skip: hasLoader && 'this machine has a Vulkan loader' }, () => {
    assert.match(info({ env: { LD_LIBRARY_PATH: '' } }), /loader \(libvulkan.so.1\) is not installed.*libvulkan1/);
  });

  it('no driver, also if an adapter is selected', () => {
    assert.match(info({}, '--zkp-gpu-adapter=0'), /the index 0; .*loader is installed, but finds no driver/);
  });

  it('no driver, where Node cannot require an ES module', () => {
    const flag = '--no-experimental-require-module';
    const NODE_OPTIONS = process.allowedNodeEnvironmentFlags.has(flag) ? flag : '';
    assert.match(info({ env: { NODE_OPTIONS } }), /loader is installed, but finds no driver/);
  });

  it('a device that the user may not open', () => {
    const expected = `no permission to open /dev/dri/renderD128, which belongs to the group .*--group-add ${DEVICE_GID}`;
    assert.match(info({ devices: { 'dri/renderD128': '060' } }), new RegExp(expected));
  });

  it("a software adapter in the place of NVIDIA's card causes a warning", () => {
    const output = info({ devices: NVIDIA, drivers: { software: SOFTWARE } });
    assert.match(output, /emulated in software.*NVIDIA's devices, but no Vulkan driver.*--backend command/);
  });

  it("a driver that is mounted as on GKE loads only with the image's library path", () => {
    mkdirSync(join(dir, 'usr/local/nvidia/lib64'), { recursive: true });
    symlinkSync(SOFTWARE, join(dir, 'usr/local/nvidia/lib64/libmounted.so.0'));
    const drivers = { nvidia: 'libmounted.so.0' };
    assert.match(
      info({ drivers }),
      /nvidia_icd.json cannot be loaded.*directory of libmounted.so.0 to LD_LIBRARY_PATH/,
    );
    const paths = imageOf('worker-gpu').env.LD_LIBRARY_PATH?.split(':') ?? [];
    const LD_LIBRARY_PATH = [libraries, ...paths.map((path) => join(dir, path))].join(':');
    assert.match(info({ drivers, env: { LD_LIBRARY_PATH } }), /swiftshader.*used only on request/);
  });
});
