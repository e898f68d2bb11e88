/** Checks the Compose files against the Compose specification, the settings table and the Dockerfile. */

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { DCLinter } from 'dclint';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { DEFAULT_SETTINGS, loadConfig, SETTINGS } from '../../src/config/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import {
  COMPOSE,
  composeText,
  MONITORING,
  portsOf,
  readCompose,
  type Service,
  secretsOf,
  zkraftServices,
} from './compose.ts';
import { imageOf } from './dockerfile.ts';
import { environmentProblems, filesNamed } from './settings.ts';

const compose = readCompose();
const monitoring = readCompose(MONITORING);
const services = { ...compose.services, ...monitoring.services };
const all = Object.entries(services);
const zkraft = zkraftServices(compose);
const manifest = JSON.parse(readFileSync(join(PACKAGE_ROOT, 'package.json'), 'utf8')) as { version: string };

/** Seconds to allow for a service to shut down: 20 s for each of three components (see src/launch/lifecycle.ts). */
const STOP_S = 60;
const COORDINATORS = ['coordinator-1', 'coordinator-2', 'coordinator-3'];
const WORKERS = ['worker-1', 'worker-2', 'worker-gpu', 'worker-nvidia'];

interface LintedFile {
  readonly messages: readonly { readonly line: number; readonly message: string }[];
}

/** Returns dclint's messages for a Compose file. dclint also validates the file against the specification's schema. */
function lint(text: string): string[] {
  const rules = {
    'no-duplicate-container-names': 2,
    'no-duplicate-exported-ports': 2,
    'no-unbound-port-interfaces': 2,
    'no-version-field': 2,
    'require-project-name-field': 2,
    'require-quotes-in-ports': 2,
    'service-image-require-explicit-tag': 2,
    // Disabled rules. `no-build-and-image` is off because the services deliberately set both `build` and `image`. The
    // other disabled rules concern only style.
    'no-build-and-image': 0,
    'no-quotes-in-volumes': 0,
    'service-container-name-regex': 0,
    'service-dependencies-alphabetical-order': 0,
    'service-keys-order': 0,
    'service-ports-alphabetical-order': 0,
    'services-alphabetical-order': 0,
    'top-level-properties-order': 0,
  } as const;
  const dir = temporaryDirectory('compose');
  const file = join(dir, 'compose.yaml');
  writeFileSync(file, text);
  const linter = new DCLinter({ rules, quiet: true, debug: false, exclude: [] });
  const results: readonly LintedFile[] = linter.lintFiles([file], false);
  assert.equal(results.length, 1);
  return results.flatMap(({ messages }) => messages.map((entry) => `${entry.line}: ${entry.message}`));
}

/** Loads a service's settings, using a placeholder value instead of reading each secret setting's file. */
function configOf(service: Service) {
  const env = { ...imageOf(service.build?.target ?? '').env, ...service.environment };
  return loadConfig({
    env: Object.fromEntries(
      Object.entries(env).map(([name, value]) => {
        const isSecret = /(PASSWORD|TOKEN|ENCRYPTION_KEY|SHA256)_FILE$/.test(name);
        return isSecret ? [name.slice(0, -'_FILE'.length), 'ab'.repeat(32)] : [name, value];
      }),
    ),
  });
}

describe('Compose files', () => {
  it('the Compose files pass schema validation and linting', () => {
    assert.deepEqual(lint(composeText(COMPOSE)), []);
    assert.deepEqual(lint(composeText(MONITORING)), []);
  });

  it('every image has a version tag, and the tag of each zkraft image is the package version', () => {
    for (const [name, { image }] of all) {
      const [repository = '', tag = ''] = image.split(':');
      assert.match(tag, /^v?\d+\.\d+/, `${name}: ${image}`);
      if (repository.startsWith('zkraft-')) assert.equal(tag, manifest.version, name);
    }
  });
});

describe('Compose services', () => {
  it('every Compose service has resource limits, a restart policy, log rotation and minimal privileges', () => {
    for (const [name, service] of all) {
      assert.deepEqual(Object.keys(service.deploy?.resources?.limits ?? {}), ['cpus', 'memory', 'pids'], name);
      assert.match(service.restart ?? '', /^(unless-stopped|on-failure:\d+)$/, name);
      assert.equal(service.read_only, true, name);
      assert.deepEqual(service.cap_drop, ['ALL'], name);
      assert.deepEqual(service.security_opt, ['no-new-privileges:true'], name);
      assert.ok(JSON.stringify(service).includes('"max-size"'), name);
    }
  });
});

describe('zkraft Compose services', () => {
  it('the zkraft services use only valid settings and receive secrets only as files', () => {
    for (const [name, service] of zkraft) {
      assert.deepEqual(environmentProblems(service.environment ?? {}), [], name);
      configOf(service);
    }
  });

  it('the zkraft services mount exactly the secret files that their settings reference', () => {
    for (const [name, service] of zkraft) {
      const given = [...secretsOf(compose, service).keys()].sort();
      assert.deepEqual(filesNamed(service.environment ?? {}).sort(), given, name);
    }
  });

  it('the zkraft services have a stop grace period longer than the shutdown timeout', () => {
    for (const [name, { stop_grace_period: grace }] of zkraft) {
      const drainS = name.startsWith('worker') ? DEFAULT_SETTINGS['worker.drain_timeout'] / 1_000 : 0;
      assert.ok(Number(/^(\d+)s$/.exec(grace ?? '')?.[1]) >= STOP_S + drainS, name);
    }
  });

  it('each service that stores data mounts its own volume at its data directory', () => {
    const kept = new Set<string>();
    for (const [name, service] of zkraft) {
      const config = configOf(service);
      const [volume, path] = service.volumes?.[0]?.split(':') ?? [];
      const expected = name.startsWith('coordinator')
        ? config.get('coordinator.raft.raft_dir')
        : /^(worker|setup)/.test(name)
          ? config.get('data.dir')
          : name === 'backup'
            ? '/backups'
            : service.environment?.TMPDIR;
      assert.equal(path, expected, name);
      if (volume === undefined) continue;
      assert.ok(!kept.has(volume), `${volume} is used twice`);
      kept.add(volume);
    }
  });
});

describe('Compose networking', () => {
  it('compose.yaml publishes only the gateway port and the gRPC and HTTP ports of the coordinators, all on 127.0.0.1', () => {
    const published = Object.fromEntries(
      Object.entries(compose.services).map(([name, service]) => [name, portsOf(service)] as const),
    );
    const { grpc, http } = {
      grpc: SETTINGS['coordinator.grpc_port'].default,
      http: SETTINGS['coordinator.http_port'].default,
    };
    for (const [i, name] of COORDINATORS.entries()) {
      assert.deepEqual(published[name], [
        { host: '127.0.0.1', published: http + i, target: http },
        { host: '127.0.0.1', published: grpc + i, target: grpc },
      ]);
    }
    assert.deepEqual(published.gateway, [
      { host: '127.0.0.1', published: 8080, target: SETTINGS['server.port'].default },
    ]);
    const others = Object.keys(published).filter((name) => !COORDINATORS.includes(name) && name !== 'gateway');
    for (const name of others) assert.deepEqual(published[name], [], name);
  });

  it('ZKRAFT_BIND exposes only the ports that have TLS', () => {
    const text = [COMPOSE, MONITORING].map((path) => readFileSync(join(PACKAGE_ROOT, path), 'utf8')).join('');
    assert.deepEqual(text.match(/(?<=\$\{ZKRAFT_BIND:-[\d.]+\}:)\d+/g), ['9090', '9091', '9092']);
  });

  it('the inner connections are declared private, and development keys are not accepted', () => {
    for (const [name, service] of zkraft) {
      const config = configOf(service);
      if (service.networks?.includes('database')) assert.equal(config.get('database.ssl_mode'), 'disable', name);
      assert.equal(config.get('server.private_network'), name === 'gateway', name);
      assert.equal(config.get('coordinator.private_network'), false, name);
      assert.equal(config.get('circuits.allow_single_party_keys'), false, name);
    }
  });

  it('PostgreSQL and the workers use internal networks, and no worker shares a network with PostgreSQL', () => {
    const internal = (name: string): boolean => compose.networks[name]?.internal === true;
    for (const name of ['postgres', ...WORKERS]) assert.ok(services[name]?.networks?.every(internal), name);
    for (const name of WORKERS) {
      const shared = services[name]?.networks?.filter((network) => services.postgres?.networks?.includes(network));
      assert.deepEqual(shared, [], `${name} reaches the database`);
    }
  });
});

describe('Compose coordinators', () => {
  it('all coordinators have the same Raft peer list, which uses their service names as host names', () => {
    for (const name of COORDINATORS) {
      const config = configOf(services[name] as Service);
      assert.equal(config.get('coordinator.id'), name);
      assert.equal(config.get('coordinator.advertise_address'), `${name}:9090`);
      assert.deepEqual(
        config.get('coordinator.raft.peers'),
        COORDINATORS.map((id) => ({ id, address: `${id}:${config.get('coordinator.raft.raft_port')}` })),
      );
    }
  });
});
