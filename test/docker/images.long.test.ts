/**
 * Builds the service images with buildah, and runs the Compose services from them with Podman. The containers get
 * the secrets, volumes, limits and restrictions of the Compose file, but use the host's network and PostgreSQL.
 */
import assert from 'node:assert/strict';
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { PACKAGE_ROOT, VERSION } from '../../src/common/index.ts';
import { TestProcess } from '../support/network/process.ts';
import { secretsOf } from './compose.ts';
import { composeSuite } from './compose-suite.ts';
import { type ContainerOptions, type ExitResult, type RunningContainer, remapped, watch } from './containers.ts';
import { DOCKERFILE } from './dockerfile.ts';

const TARGETS = ['coordinator', 'gateway', 'worker', 'worker-gpu'];
const COORDINATORS = ['coordinator-1', 'coordinator-2', 'coordinator-3'];
/** A base image that replaces the default, for a host that cannot reach a registry. */
const NODE_IMAGE = process.env.ZKRAFT_TEST_NODE_IMAGE;
const RUN = `zkraft-test-${randomUUID().slice(0, 8)}`;

const missing = (program: string): string | false =>
  spawnSync(program, ['--version']).status !== 0 && `${program} is not installed; see test/README.md`;
const tagOf = (target: string): string => `localhost/${RUN}-${target}`;
const output = (program: string, ...args: string[]): string =>
  execFileSync(program, args, { cwd: PACKAGE_ROOT, encoding: 'utf8', stdio: 'pipe' }).trim();
const configOf = (target: string) =>
  JSON.parse(output('buildah', 'inspect', '--type', 'image', tagOf(target))).Docker.config;

function podman(...args: string[]): ExitResult {
  const { status, stdout, stderr } = spawnSync('podman', args, { encoding: 'utf8' });
  return { code: status, output: `${stdout}${stderr}` };
}

/** Starts a Compose service as a container. Adds the names of its volumes to `volumes`. */
function startContainer(secrets: string, volumes: Set<string>, options: ContainerOptions): RunningContainer {
  const { compose, service: name, addresses } = options;
  const service = compose.services[name];
  assert.ok(service?.build);
  const { target } = service.build;
  const container = `${RUN}-${name}`;
  const { cpus, memory, pids } = service.deploy?.resources?.limits ?? {};
  const named = (service.volumes ?? []).map((entry) => `${RUN}-${entry}`);
  for (const entry of named) volumes.add(entry.split(':')[0] ?? '');
  const flags = {
    env: Object.entries({ ...remapped(service.environment ?? {}, addresses), ...options.env }).map((pair) =>
      pair.join('='),
    ),
    volume: [
      ...[...secretsOf(compose, service)].map(([inside, file]) => `${file.replace('./secrets', secrets)}:${inside}:ro`),
      ...named,
      `${addresses.get('postgres')}:${addresses.get('postgres')}`,
    ],
    'add-host': COORDINATORS.map((host) => `${host}:127.0.0.1`),
    'read-only': [service.read_only],
    // Docker mounts no other temporary file systems in a read-only container.
    'read-only-tmpfs': [false],
    tmpfs: service.tmpfs ?? [],
    init: [service.init],
    'cap-drop': service.cap_drop ?? [],
    'security-opt': (service.security_opt ?? []).map((option) => option.replace(/:true$/, '')),
    cpus: [cpus],
    memory: [memory],
    'pids-limit': [pids],
  };
  const args = Object.entries(flags).flatMap(([flag, values]) => values.map((value) => `--${flag}=${value}`));
  const common = ['run', '--rm', `--name=${container}`, '--network=host', '--no-healthcheck'];
  const running = watch(
    new TestProcess(name, [...common, ...args, tagOf(target), ...(options.command ?? service.command ?? [])], {
      command: 'podman',
    }),
  );
  return {
    name,
    ...running,
    health: () => {
      const test: string[] = configOf(target).Healthcheck.Test.slice(1);
      return podman('exec', container, ...test.map((word) => word.replace(/:\d+\//, `:${options.healthPort}/`)));
    },
    exec: (more) => podman('exec', container, ...configOf(target).Entrypoint, ...more),
    stop: () => {
      spawn('podman', ['stop', `--time=${Number.parseInt(service.stop_grace_period ?? '', 10)}`, container], {
        stdio: 'ignore',
      });
      return running.exited;
    },
  };
}

describe('the images built by buildah', { skip: missing('buildah') }, () => {
  before(() => {
    const base = NODE_IMAGE === undefined ? [] : ['--build-arg', `NODE_IMAGE=${NODE_IMAGE}`];
    for (const target of TARGETS) {
      // The OCI format would drop HEALTHCHECK.
      const flags = [
        '--layers',
        '--format',
        'docker',
        '--file',
        DOCKERFILE,
        '--target',
        target,
        '--tag',
        tagOf(target),
      ];
      output('buildah', 'bud', ...base, ...flags, '.');
    }
  });
  after(() => void spawnSync('buildah', ['rmi', ...TARGETS.map(tagOf)]));

  it('each image runs its service as an unprivileged user and has a health check', () => {
    for (const target of TARGETS) {
      const { User, Cmd, Healthcheck } = configOf(target);
      assert.deepEqual(
        [User, Cmd, Healthcheck.Test[2]],
        ['10001:10001', [target.replace('-gpu', '')], 'docker/probe.mjs'],
      );
    }
  });

  it('the zkraft command starts in an image', (t) => {
    const container = output('buildah', 'from', tagOf('worker'));
    t.after(() => void output('buildah', 'rm', container));
    assert.equal(output('buildah', 'run', container, '--', ...configOf('worker').Entrypoint, '--version'), VERSION);
  });

  it("the worker-gpu image has one of webgpu's binaries, and the libraries that NVIDIA's driver loads", (t) => {
    const container = output('buildah', 'from', tagOf('worker-gpu'));
    t.after(() => void output('buildah', 'rm', container));
    const run = (...command: string[]): string => output('buildah', 'run', container, '--', ...command);
    assert.equal(run('ls', 'node_modules/webgpu/dist'), `linux-${process.arch}`);
    const libraries = run('/sbin/ldconfig', '--print-cache');
    for (const name of ['libEGL.so.1', 'libXext.so.6', 'libX11.so.6']) assert.ok(libraries.includes(name), name);
  });

  describe('Compose services in Podman containers', { skip: missing('podman') }, () =>
    composeSuite(
      () => {
        const secrets = mkdtempSync(join(tmpdir(), 'zkraft-secrets-'));
        const volumes = new Set<string>();
        const flags = ['--rm', '--network=none', '--no-healthcheck', '--user=0:0', `--volume=${secrets}:/secrets`];
        output('podman', 'run', ...flags, tagOf('coordinator'), 'cluster', 'init', '--containers', '--out', '/secrets');
        return {
          secrets,
          hostOf: (service) => service,
          start: (options) => startContainer(secrets, volumes, options),
          volumePath: (name) => output('podman', 'volume', 'inspect', '--format={{.Mountpoint}}', `${RUN}-${name}`),
          remove: () => {
            podman('volume', 'rm', '--force', ...volumes);
            rmSync(secrets, { recursive: true, force: true });
          },
        };
      },
      { hasGpuImage: true },
    ),
  );
});
