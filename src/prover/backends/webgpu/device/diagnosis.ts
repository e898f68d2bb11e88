/**
 * Explains why Dawn has no adapter for a card. WebGPU gives no reason, so this module reads the log of Dawn and the
 * Vulkan loader. It does no I/O; adapter.ts observes the facts.
 */
import { basename } from 'node:path';
import type { DeviceFile } from './device-files.ts';
import { SOFTWARE } from './gpu.ts';

export interface GpuFacts {
  readonly platform: NodeJS.Platform;
  /** Standard error of a process that listed the adapters with `VK_LOADER_DEBUG=all`. */
  readonly log: string;
  /** How that process failed, if it did, such as "crashed with SIGSEGV". */
  readonly failure?: string;
  /** Names of the adapters that Dawn accepted. */
  readonly accepted: readonly string[];
  readonly devices: readonly DeviceFile[];
  readonly env: NodeJS.ProcessEnv;
}

interface Cause {
  readonly problem: string;
  readonly remedy: string;
}

const USE_CUDA = 'run a CUDA prover with --backend command (see "Use another prover" in docs/guides/gpu.md)';
const USE_CPU = 'use --backend wasm';
/** Docker's flags for NVIDIA's cards. Without the variable, the runtime passes none. */
const NVIDIA_RUNTIME = '--runtime nvidia --env NVIDIA_VISIBLE_DEVICES=all';

/** Returns the cause to correct first. Returns undefined only if Dawn has an adapter, and no card seems to be missing. */
export function diagnose(facts: GpuFacts): Cause | undefined {
  if (facts.failure !== undefined) return failedDriver(facts);
  if (facts.platform !== 'linux') return rejectedAdapter(facts) ?? noSystemAdapter(facts);
  const denial = deniedDevice(facts);
  const cause = wsl(facts) ?? denial ?? noLoader(facts) ?? driverFault(facts);
  if (cause === undefined) return undefined;
  const mayHaveCuda = isWsl(facts) || (hasNvidiaCard(facts) && denial === undefined);
  return { ...cause, remedy: mayHaveCuda ? `${USE_CUDA}, or ${cause.remedy}` : `${cause.remedy}, or ${USE_CPU}` };
}

function driverFault(facts: GpuFacts): Cause | undefined {
  // If Dawn rejected only a software adapter, the card is missing for another reason.
  if (rejectedNames(facts).some(isCard)) return rejectedAdapter(facts);
  return unloadableDriver(facts) ?? hiddenDriver(facts) ?? noDriver(facts) ?? rejectedAdapter(facts) ?? noCard(facts);
}

/** Returns the distinct values of the pattern's first group. The loader repeats its messages. */
const captures = (log: string, pattern: RegExp): string[] => [
  ...new Set([...log.matchAll(pattern)].map(([, text = '']) => text.trim().replace(/\.$/, ''))),
];

const isCard = (adapterName: string): boolean => !SOFTWARE.test(adapterName);
const isNvidia = ({ path }: DeviceFile): boolean => path.startsWith('/dev/nvidia');
const hasNvidiaCard = ({ devices }: GpuFacts): boolean => devices.some(isNvidia);
const hasNvidiaManifest = (facts: GpuFacts): boolean => manifestsOf(facts).some((name) => /nvidia/i.test(name));
const isWsl = ({ devices }: GpuFacts): boolean => devices.some(({ path }) => path === '/dev/dxg');
/** The file names of the drivers' manifests that the loader read. */
const manifestsOf = ({ log }: GpuFacts): string[] =>
  captures(log, /Found ICD manifest file (.*), version/g).map((path) => basename(path));
/** Dawn does not name an adapter that it rejects, but the loader lists all that it offers. */
const rejectedNames = ({ log, accepted }: GpuFacts): string[] =>
  captures(log, /INFO.*: +\[\d+\] ([^[\n]*)/g).filter((name) => !accepted.includes(name));
/** The variables that replace the loader's search for drivers. */
const driverLists = ({ env }: GpuFacts): string[] =>
  ['VK_DRIVER_FILES', 'VK_ICD_FILENAMES'].filter((name) => env[name]);

/** Says where a newer Mesa is, but only if the rejection of lavapipe shows that the installed one is old. */
const newerMesa = (facts: GpuFacts): string =>
  rejectedNames(facts).some((name) => name.startsWith('llvmpipe')) && !hasNvidiaCard(facts)
    ? ' (on Debian 12, enable bookworm-backports and run "sudo apt-get install -t bookworm-backports mesa-vulkan-drivers")'
    : '';

function failedDriver(facts: GpuFacts): Cause {
  // If the log ends with the search for a library, that library is the cause. A later fault can be any driver's.
  const wasLoading = /Searching for ICD.*\s*$/.test(facts.log);
  const suspects = wasLoading ? manifestsOf(facts).slice(-1) : manifestsOf(facts);
  const problem = `a GPU driver ${facts.failure} while it started`;
  if (suspects.length === 0) return { problem, remedy: `update the card's driver, or ${USE_CPU}` };
  const name = suspects.length === 1 ? suspects[0] : 'MANIFEST';
  return {
    problem: `${problem} (its manifest is ${suspects.join(' or ')})`,
    remedy:
      `update that driver, or if it is not the card's, skip it with VK_LOADER_DRIVERS_DISABLE=${name} ` +
      `(with a Vulkan loader before 1.3.234, move the manifest away), or ${USE_CPU}`,
  };
}

function noSystemAdapter({ platform, accepted }: GpuFacts): Cause | undefined {
  if (accepted.some(isCard)) return undefined;
  const problem = 'the system offers no graphics card, as in many virtual machines';
  return { problem, remedy: platform === 'win32' ? `update the card's Direct3D 12 driver, or ${USE_CPU}` : USE_CPU };
}

function wsl(facts: GpuFacts): Cause | undefined {
  if (!isWsl(facts) || facts.accepted.some(isCard)) return undefined;
  const problem = 'WSL 2 and Docker Desktop (/dev/dxg) offer CUDA for NVIDIA cards, but no Vulkan driver';
  return { problem, remedy: USE_CPU };
}

function deniedDevice(facts: GpuFacts): Cause | undefined {
  const isDenied = ({ error }: DeviceFile): boolean => error === 'EACCES' || error === 'EPERM';
  const isControl = ({ path }: DeviceFile): boolean => path === '/dev/nvidiactl';
  const needed = hasNvidiaCard(facts) ? facts.devices.filter(isNvidia) : facts.devices;
  // A host that shares out its cards denies the others on purpose.
  const hasOpenCard = needed.some((device) => !isControl(device) && !isDenied(device));
  const denied = (hasOpenCard ? needed.filter(isControl) : needed).find(isDenied);
  if (denied === undefined) return undefined;
  const { path, error, mode, gid, group } = denied;
  const problem = `this user has no permission to open ${path}`;
  if (error === 'EPERM') {
    const remedy = `allow the device (Docker: --device ${path}; systemd: DeviceAllow=${path})`;
    return { problem: `${problem}, because its container or service excludes that device`, remedy };
  }
  const hasUsableGroup = gid !== 0 && (mode & 0o060) === 0o060;
  if (!hasUsableGroup) {
    const remedy = `run "sudo chgrp video ${path} && sudo chmod g+rw ${path}" and add the user to the group video`;
    return { problem: `${problem}, which is reserved for its owner`, remedy };
  }
  const ways = [
    ...(group ? [`run "sudo usermod -aG ${group} $USER" and log in again`] : []),
    `systemd: SupplementaryGroups=${group ?? gid}`,
    `Docker: --group-add ${gid}`,
    `Helm: supplementalGroups: [${gid}]`,
  ];
  return {
    problem: `${problem}, which belongs to the group ${group ?? gid}`,
    remedy: `add that group (${ways.join('; ')})`,
  };
}

function noLoader({ log }: GpuFacts): Cause | undefined {
  const [reason] = captures(log, /Couldn't load Vulkan: (.*)/g);
  if (reason === undefined) return undefined;
  if (!/libvulkan\.so\.1: .*No such file/.test(reason)) {
    return { problem: `the Vulkan loader cannot be loaded ("${reason}")`, remedy: 'repair or remove that library' };
  }
  return {
    problem: 'the Vulkan loader (libvulkan.so.1) is not installed',
    remedy: 'install the loader (Debian and Ubuntu: "sudo apt-get install libvulkan1")',
  };
}

function unloadableDriver(facts: GpuFacts): Cause | undefined {
  // Each part starts with a manifest's path. An error about its library follows the search for that library.
  const failures = facts.log.split('Found ICD manifest file ').flatMap((part) => {
    const [, manifest, reason] = /^(.*), version.*\n.*Searching for ICD.*\n.*?ERROR[^:]*: +(.*)/.exec(part) ?? [];
    if (manifest === undefined || reason === undefined) return [];
    // Healthy hosts also have drivers for 32-bit programs, and an error of loader_get_json concerns the next manifest.
    return /wrong ELF class|loader_get_json/.test(reason) ? [] : [{ manifest, reason }];
  });
  const nvidia = failures.find(({ manifest }) => /nvidia/i.test(manifest));
  // Another maker's broken driver does not explain a missing NVIDIA card.
  const failure = hasNvidiaCard(facts) ? nvidia : (nvidia ?? failures[0]);
  if (failure === undefined) return invalidManifest(facts);
  const problem = `the Vulkan driver of ${failure.manifest} cannot be loaded ("${failure.reason}")`;
  const missing = /^(.*): cannot open shared object file: No such file/.exec(failure.reason)?.[1];
  if (missing?.includes('/'))
    return { problem, remedy: 'restore that library or correct library_path in the manifest' };
  if (missing) {
    return { problem, remedy: `add the directory of ${missing} to LD_LIBRARY_PATH (install it if the host has none)` };
  }
  const remedy = nvidia
    ? 'check that nvidia-smi works, and that libEGL.so.1 and /usr/share/glvnd/egl_vendor.d/10_nvidia.json exist'
    : 'replace that driver with a build for this system';
  return { problem, remedy };
}

function invalidManifest({ log }: GpuFacts): Cause | undefined {
  const [path] = captures(log, /loader_get_json: .*? file (.*\.json)/g);
  if (path === undefined) return undefined;
  return {
    problem: `the Vulkan driver's manifest ${path} is missing, unreadable or invalid`,
    remedy: 'correct that file or the VK_ variable that names it',
  };
}

function hiddenDriver(facts: GpuFacts): Cause | undefined {
  const { log, accepted, devices } = facts;
  const isCardDriverRead = hasNvidiaCard(facts) && hasNvidiaManifest(facts);
  if (accepted.some(isCard) || isCardDriverRead) return undefined;
  // The chart, the Compose file and the systemd drop-in hide lavapipe on purpose.
  const filters = captures(log, /Driver "(?!lvp_).*" ignored because .* env var '(\w+)'/g);
  const mayOmitDriver = devices.length > 0 || manifestsOf(facts).length === 0;
  const variables = [...filters, ...(mayOmitDriver ? driverLists(facts) : [])];
  if (variables.length === 0) return undefined;
  const settings = variables.map((name) => `${name}=${facts.env[name]}`).join(' and ');
  return {
    problem: `no Vulkan driver for a card is left by ${settings}`,
    remedy: `run "unset ${variables.join(' ')}"`,
  };
}

function noDriver(facts: GpuFacts): Cause | undefined {
  const manifests = manifestsOf(facts);
  // A log that is cut short, or has an unknown format, does not show that a driver is absent.
  const hasSearched = manifests.length > 0 || facts.log.includes('VK_ERROR_INCOMPATIBLE_DRIVER');
  if (!hasSearched) return undefined;
  if (hasNvidiaCard(facts) && !hasNvidiaManifest(facts)) {
    return {
      problem: "this host has NVIDIA's devices, but no Vulkan driver for them",
      remedy:
        "add NVIDIA's graphics libraries, which many rented hosts do not allow (Debian: nvidia-vulkan-icd; Ubuntu: " +
        `libnvidia-gl of the driver's version; Docker: ${NVIDIA_RUNTIME} --env NVIDIA_DRIVER_CAPABILITIES=all)`,
    };
  }
  if (manifests.length > 0) return undefined;
  return {
    problem: 'the Vulkan loader is installed, but finds no driver',
    remedy: `install the card's driver (for AMD and Intel on Debian and Ubuntu: "sudo apt-get install mesa-vulkan-drivers")`,
  };
}

function rejectedAdapter(facts: GpuFacts): Cause | undefined {
  const reasons = captures(facts.log, /^Warning: (.*)\r?\n - While /gm);
  if (reasons.length === 0) return undefined;
  const names = rejectedNames(facts);
  const adapters = names.join(' and ') || 'an adapter';
  const problem = `Dawn, the WebGPU library, found and rejected ${adapters} ("${reasons.join('", "')}")`;
  const isOnlySoftware = names.length > 0 && !names.some(isCard);
  if (!isOnlySoftware) return { problem, remedy: `update the card's driver${newerMesa(facts)}` };
  const card = noCard(facts);
  if (card === undefined) return undefined;
  const forTests =
    facts.devices.length === 0 ? `, or update that adapter to test without a card${newerMesa(facts)}` : '';
  return { problem: `${problem}, which is a software adapter, and ${card.problem}`, remedy: card.remedy + forTests };
}

function noCard(facts: GpuFacts): Cause | undefined {
  const { accepted, devices, log } = facts;
  const isSoftwareRequested = accepted.length > 0 && devices.length === 0 && driverLists(facts).length > 0;
  if (accepted.some(isCard) || isSoftwareRequested) return undefined;
  if (devices.length === 0) {
    return {
      problem: 'no card is visible (/dev/dri/renderD* and /dev/nvidia* do not exist)',
      remedy: `load the card's kernel driver or pass it to the container (Docker: --device /dev/dri, or ${NVIDIA_RUNTIME})`,
    };
  }
  const [said] = captures(log, /^(?:Error|Warning): (?!.*artificially reduced)(.*)\n(?! - While)/gm);
  const paths = devices.map(({ path, error }) => (error ? `${path} (${error})` : path)).join(', ');
  return {
    problem: `no installed Vulkan driver offers an adapter for ${paths}${said ? ` ("${said}")` : ''}`,
    remedy: hasNvidiaCard(facts)
      ? 'check with nvidia-smi that the card is visible, works and is not partitioned (MIG)'
      : `Mesa has none for cards without graphics, such as AMD Instinct (CDNA); for any other card, get a newer driver or one from its maker${newerMesa(facts)}`,
  };
}
