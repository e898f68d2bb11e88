/**
 * Selects among adapters with the same name. Each is lavapipe behind pci-card.c, which gives it a PCI address and records
 * which one is opened. The Vulkan loader, Mesa's device selection layer and Dawn are the real ones.
 */
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { before, describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../../../src/common/index.ts';
import { zkraft } from '../../../support/cli.ts';
import { gpuAdapters } from '../../../support/gpu-adapters.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';

/** The drivers' PCI buses, in an order that differs from that of the indices. */
const BUSES = [0x41, 0x03, 0xc2];
const lavapipe = gpuAdapters.find(({ name }) => name === 'lavapipe');
const skip =
  (lavapipe === undefined && 'lavapipe is missing; run npm run gpu:adapters') ||
  (spawnSync('cc', ['--version']).status !== 0 && 'cc is not installed; see test/support/README.md');

describe('identical cards', { skip }, () => {
  const dir = temporaryDirectory('cards');
  const log = join(dir, 'opened');
  const libraries = lavapipe?.env.LD_LIBRARY_PATH ?? '';
  const drivers = BUSES.map((bus) => join(dir, `${bus}.json`)).join(':');
  const env = { ...lavapipe?.env, VK_DRIVER_FILES: drivers, VK_ICD_FILENAMES: drivers, XDG_DATA_DIRS: dir };

  before(() => {
    const writeManifest = (path: string, content: object) =>
      writeFileSync(join(dir, path), JSON.stringify({ file_format_version: '1.1.0', ...content }));
    for (const bus of BUSES) {
      const macros = [`-DBUS=${bus}`, `-DLOG="${log}"`, `-DDRIVER="${join(libraries, 'libvulkan_lvp.so')}"`];
      const source = join(PACKAGE_ROOT, 'test/prover/backends/webgpu/pci-card.c');
      execFileSync('cc', ['-shared', '-fPIC', ...macros, source, '-o', join(dir, `${bus}.so`)]);
      writeManifest(`${bus}.json`, { ICD: { library_path: `./${bus}.so`, api_version: '1.3.0' } });
    }
    mkdirSync(join(dir, 'vulkan/implicit_layer.d'), { recursive: true });
    writeManifest('vulkan/implicit_layer.d/select.json', {
      layer: {
        name: 'VK_LAYER_MESA_device_select',
        type: 'GLOBAL',
        library_path: join(libraries, 'libVkLayer_MESA_device_select.so'),
        api_version: '1.3.0',
        implementation_version: '1',
        description: '',
        disable_environment: { NODEVICE_SELECT: '1' },
      },
    });
  });

  /** Opens an adapter. Returns the buses of the cards that were opened, and the backend's description. */
  async function open(selector: string, more: Readonly<Record<string, string>> = {}) {
    writeFileSync(log, '');
    const { json } = await zkraft(['info', '--json', '--zkp-gpu-adapter', selector], { ...env, ...more });
    const backends = json().backends as { name: string; detail: string }[];
    const opened = [...new Set(readFileSync(log, 'utf8').match(/\d+/g))].map(Number);
    return { opened, detail: backends.find(({ name }) => name === 'webgpu')?.detail ?? '' };
  }

  it('each index opens its own card, in the order of the PCI addresses', async () => {
    for (const [index, bus] of [0x03, 0x41, 0xc2].entries()) assert.deepEqual((await open(`${index}`)).opened, [bus]);
  });

  it("an index does not depend on the user's default card", async () => {
    for (const [name, value] of Object.entries({ DRI_PRIME: 'pci-0000_c2_00_0', MESA_VK_DEVICE_SELECT: '10005:0' })) {
      assert.deepEqual((await open('0', { [name]: value })).opened, [0x03]);
      assert.deepEqual((await open('1', { [name]: value })).opened, [0x41]);
    }
  });

  it('zkraft info --gpu-test lists the indices and addresses, and tests the selected card', async () => {
    writeFileSync(log, '');
    const { code, stdout, stderr } = await zkraft(['info', '--gpu-test', '--zkp-gpu-adapter', '2'], env);
    assert.equal(code, 0, stderr);
    const listed = [...stdout.matchAll(/^GPU (\d): (.*) \(vulkan, PCI (.*)\)$/gm)];
    assert.deepEqual(
      listed.map(([, index, , pci]) => `${index} ${pci}`),
      ['0 0000:03:00.0', '1 0000:41:00.0', '2 0000:c2:00.0'],
    );
    assert.equal(new Set(listed.map(([, , name]) => name)).size, 1);
    assert.match(stdout, /it is GPU 2 .*results are correct/s);
    assert.match(readFileSync(log, 'utf8'), /^(194\n)+$/);
  });

  it('three digits are part of a name, and an index out of range is an error that lists the adapters', async () => {
    const { detail } = await open('3');
    assert.match(detail, /no GPU has the index 3; .*available adapters: 0: llvmpipe.*; 2: llvmpipe/);
    assert.deepEqual((await open(/(\d{3}) bits/.exec(detail)?.[1] ?? 'none')).opened, [0x03]);
  });

  it('without the layer, a later index is an error and opens no card', async () => {
    assert.deepEqual((await open('0', { NODEVICE_SELECT: '1' })).opened, [0x03]);
    const { opened, detail } = await open('1', { NODEVICE_SELECT: '1' });
    assert.deepEqual(opened, []);
    assert.match(detail, /GPU 1 cannot be distinguished from GPU 0 .*install mesa-vulkan-drivers/);
  });
});
