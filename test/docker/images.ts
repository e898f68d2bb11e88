/**
 * Builds the images of docker/Dockerfile with Podman, under the names that the Compose file and the chart use. The
 * images and their layers are kept in `.cache/images`, which is safe to delete between test runs.
 *
 * The base images are stand-ins (see bases/), unless ZKRAFT_TEST_BASE_IMAGES is `official`.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { PACKAGE_ROOT, VERSION } from '../../src/common/index.ts';
import { imageOf } from './dockerfile.ts';
import { Sandbox } from './sandbox.ts';

const STORE = join(PACKAGE_ROOT, '.cache/images');
const IS_OFFICIAL = process.env.ZKRAFT_TEST_BASE_IMAGES === 'official';

export const NODE_IMAGE = `docker.io/library/${imageOf('worker').base}`;
export const POSTGRES_IMAGE = `docker.io/library/${imageOf('backup').base}`;
export const PAUSE_IMAGE = 'localhost/pause:1';
/** The targets that a deployment without GPUs uses. */
export const TARGETS = ['coordinator', 'gateway', 'worker', 'backup'];
export const IMAGE_PROGRAMS = ['podman', 'runc', ...(IS_OFFICIAL ? [] : ['micromamba', 'mmdebstrap'])];

/** Returns the full name to which `zkraft-TARGET:VERSION` resolves. */
export const imageName = (target: string): string => `docker.io/library/zkraft-${target}:${VERSION}`;

/** These settings need neither systemd nor the right to raise limits. */
const CONTAINERS_CONF = `[containers]
default_ulimits = []
[network]
network_backend = "netavark"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
runtime = "runc"
`;

/** Gives the sandbox's Podman the cached images. Unless it builds them, its own data goes to the sandbox's directory. */
export async function configurePodman(sandbox: Sandbox, { isBuilder = false } = {}): Promise<void> {
  const own = join(sandbox.dir, 'containers');
  for (const path of [own, STORE]) mkdirSync(path, { recursive: true });
  const storage = `[storage]\ndriver = "overlay"\nrunroot = "/run/containers/storage"\n${
    isBuilder
      ? 'graphroot = "/run/images"'
      : `graphroot = "${own}"\n[storage.options]\nadditionalimagestores = ["/run/images"]`
  }\n`;
  sandbox.env.CONTAINERS_CONF = join(sandbox.dir, 'containers.conf');
  sandbox.env.CONTAINERS_STORAGE_CONF = join(sandbox.dir, 'storage.conf');
  writeFileSync(sandbox.env.CONTAINERS_CONF, CONTAINERS_CONF);
  writeFileSync(sandbox.env.CONTAINERS_STORAGE_CONF, storage);
  // Podman records the path of its store, which must therefore not depend on that of the checkout.
  await sandbox.run(['mount', '--mkdir', '--bind', STORE, '/run/images']);
}

/** Builds the targets from the working tree, and provides the base images and PAUSE_IMAGE. Needs the package registries. */
export async function buildImages(targets: readonly string[] = TARGETS): Promise<void> {
  const sandbox = await Sandbox.start({ hasHostNetwork: true });
  try {
    await configurePodman(sandbox, { isBuilder: true });
    const env = { ...process.env, ...sandbox.env, TMPDIR: sandbox.dir, NODE_IMAGE, POSTGRES_IMAGE, VERSION };
    await sandbox.run(['bash', 'test/docker/images.sh', ...targets], { env });
  } finally {
    await sandbox.close();
  }
}
