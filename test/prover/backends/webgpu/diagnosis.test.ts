/** The logs follow the recorded output of Dawn with Debian 12's Vulkan loader and Mesa 22.3. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { DeviceFile } from '../../../../src/prover/backends/webgpu/device/device-files.ts';
import { diagnose, type GpuFacts } from '../../../../src/prover/backends/webgpu/device/diagnosis.ts';

const LLVMPIPE = 'llvmpipe (LLVM 15.0.6, 256 bits)';
const driver = (name: string, error?: string): string =>
  `DRIVER:           Found ICD manifest file /usr/share/vulkan/icd.d/${name}_icd.json, version "1.0.0"
DEBUG | DRIVER:   Searching for ICD drivers named libvulkan_${name}.so
${error ? `ERROR:            ${error}\n` : ''}`;
const offered = (name: string): string => `INFO | DRIVER:               [0] ${name}  \n`;
const REJECTION = `Warning: Vulkan shaderUniform*ArrayDynamicIndexing required.
 - While initializing adapter (backend=BackendType::Vulkan)
`;
const MESA = driver('radeon') + driver('lvp') + offered(LLVMPIPE);
const ABSENT = 'cannot open shared object file: No such file or directory';

const device = (name: string, more: Partial<DeviceFile> = {}): DeviceFile => ({
  path: `/dev/${name}`,
  error: undefined,
  mode: 0o660,
  gid: 105,
  group: 'render',
  ...more,
});
const DENIED = { error: 'EACCES' };
const RENDER = 'dri/renderD128';
const NVIDIA = [device('nvidia0'), device('nvidiactl')];
const LISTED = { accepted: [LLVMPIPE], env: { VK_ICD_FILENAMES: 'lvp.json' } };

const CASES: Readonly<Record<string, readonly [Partial<GpuFacts>, RegExp]>> = {
  "Debian 12's Mesa": [
    { log: MESA + REJECTION },
    /rejected llvmpipe .*Indexing required"\), which is a software.*backports/,
  ],
  'a rejected card beside a broken driver and a software adapter': [
    { log: driver('old', `x.so: ${ABSENT}`) + MESA + offered('Radeon') + REJECTION, accepted: [LLVMPIPE] },
    /rejected Radeon \("Vulkan.*; update the card's driver/,
  ],
  "no loader for NVIDIA's card": [
    { log: `Warning: Couldn't load Vulkan: libvulkan.so.1: ${ABSENT}`, devices: NVIDIA },
    /not installed; .*--backend command.*libvulkan1/,
  ],
  'a damaged loader': [
    { log: "Warning: Couldn't load Vulkan: /lib/libvulkan.so.1: file too short" },
    /too short"\); repair/,
  ],
  "only Mesa for NVIDIA's card": [
    { log: MESA + REJECTION, devices: [...NVIDIA, device('nvidia1', DENIED), device(RENDER, DENIED)] },
    /^this host has NVIDIA's devices.*--backend command/,
  ],
  "NVIDIA's driver without an adapter": [{ log: driver('nvidia'), devices: NVIDIA }, /--backend command.*MIG/],
  'a missing dependency': [
    { log: driver('lvp', 'x.so: wrong ELF class: ELFCLASS32') + driver('radeon', `libXext.so.6: ${ABSENT}`) },
    /radeon_icd.json cannot be loaded.*directory of libXext.so.6/,
  ],
  'a driver that crashes while it loads': [
    { log: driver('lvp') + driver('old'), failure: 'crashed with SIGSEGV' },
    /SIGSEGV .*is old_icd.json\).*DISABLE=old_icd.json .*1\.3\.234/,
  ],
  'a driver that fails later': [{ failure: 'crashed with SIGSEGV' }, /radeon_icd.json or lvp_icd.json.*=MANIFEST/],
  "an integrated GPU and a stale manifest beside NVIDIA's card": [
    { log: driver('old', `x.so: ${ABSENT}`) + MESA, accepted: ['Intel', LLVMPIPE], devices: NVIDIA },
    /^this host has NVIDIA's devices/,
  ],
  "a variable that names NVIDIA's driver": [
    { log: driver('nvidia'), devices: NVIDIA, env: { VK_ICD_FILENAMES: 'nvidia_icd.json' } },
    /MIG/,
  ],
  WSL: [{ devices: [device('dxg')], accepted: [LLVMPIPE] }, /^WSL 2.*--backend command/],
  'a missing group': [{ devices: [device(RENDER, DENIED)] }, /renderD128.*usermod -aG render/],
  'a group without a name': [
    { devices: [device(RENDER, { ...DENIED, group: undefined })] },
    /group 105; add that group \(systemd/,
  ],
  'a device for root only': [
    { devices: [device('nvidia0'), device('nvidiactl', { ...DENIED, gid: 0 })] },
    /owner; run .sudo chgrp video \/dev\/nvidiactl/,
  ],
  'a device that a cgroup excludes': [{ devices: [device(RENDER, { error: 'EPERM' })] }, /DeviceAllow/],
  'a container without its card': [
    { accepted: [LLVMPIPE] },
    /^no card is visible.*--runtime nvidia --env NVIDIA_VISIBLE_DEVICES=/,
  ],
  'a variable that hides the card': [{ ...LISTED, devices: NVIDIA }, /unset VK_ICD_FILENAMES/],
  'a log of an unknown format': [{ log: 'Error: other\n', devices: NVIDIA }, /^no installed .*"other"/],
  'a card that a current Mesa does not support': [
    { accepted: [LLVMPIPE], devices: [device(RENDER)] },
    /^no installed (?!.*apt-get).*AMD Instinct.*--backend wasm$/,
  ],
  macOS: [{ platform: 'darwin', log: '' }, /virtual machines; use --backend wasm$/],
  'a requested software adapter': [LISTED, /^no cause$/],
  'a working card': [{ log: MESA + REJECTION, accepted: ['Radeon'], devices: [device(RENDER)] }, /^no cause$/],
};

describe('the diagnosis of a missing card', () => {
  for (const [title, [facts, expected]] of Object.entries(CASES)) {
    it(title, () => {
      const cause = diagnose({ platform: 'linux', log: MESA, accepted: [], devices: [], env: {}, ...facts });
      assert.match(cause ? `${cause.problem}; ${cause.remedy}` : 'no cause', expected);
    });
  }
});
