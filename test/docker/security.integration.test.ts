/** Checks the deployments for root users, published internal ports and hard-coded passwords. */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { filesUnder } from '../repo/source-tree.ts';
import { COMPOSE, MONITORING, portsOf, readCompose, type Service } from './compose.ts';
import { imageOf, readStages } from './dockerfile.ts';

/** Ports that must not be published: PostgreSQL, Raft and worker HTTP. */
const INTERNAL_PORTS = [5432, 7000, 9464];
/** Pattern for a literal value assigned to a secret variable. `*_FILE` variables do not match. */
const LITERAL_SECRET =
  /^[ \t]*(?:-|ENV|ARG)?[ \t]*["']?(?:\w*(?:PASSWORD|TOKEN|SECRET|DATABASE_URL|ENCRYPTION_KEY)|password)["']?[ \t]*[:=][ \t]*["']?[^\s"'#]+/gm;
const PASSWORD_IN_URL = /\w+:\/\/[^\s:/@]+:[^\s@/]+@/g;

const services: readonly (readonly [string, Service])[] = [COMPOSE, MONITORING].flatMap((path) =>
  Object.entries(readCompose(path).services),
);

const rootProblems = (): string[] => [
  ...readStages()
    .map(({ name }) => name)
    .filter((name) => ['coordinator', 'gateway', 'worker', 'worker-gpu', 'backup'].includes(name))
    .filter((name) => !/^[1-9]\d*(:[1-9]\d*)?$/.test(imageOf(name).user))
    .map((name) => `the image ${name} runs as root`),
  ...services
    .filter(
      ([, { image, user }]) => user?.split(':')[0] === '0' || (user === undefined && !image.startsWith('zkraft-')),
    )
    .map(([name]) => `the service ${name} runs as root`),
  ...services
    .filter(
      ([, service]) =>
        service.privileged === true || service.cap_add !== undefined || service.network_mode !== undefined,
    )
    .map(([name]) => `the service ${name} has elevated privileges`),
];

const publishedProblems = (): string[] =>
  services.flatMap(([name, service]) =>
    portsOf(service).flatMap(({ host, target }) => [
      ...(INTERNAL_PORTS.includes(target) ? [`port ${target} of ${name} is published`] : []),
      ...(host === '' ? [`port ${target} of ${name} is published on all interfaces`] : []),
    ]),
  );

const passwordProblems = (): string[] =>
  filesUnder('docker')
    .filter((path) => !path.startsWith('docker/secrets/') && !/\.(md|mjs)$/.test(path))
    .flatMap((path) => {
      const text = readFileSync(join(PACKAGE_ROOT, path), 'utf8');
      const named = [...text.matchAll(LITERAL_SECRET)].map((match) => match[0].trim());
      return [...named, ...(text.match(PASSWORD_IN_URL) ?? [])].map(
        (line) => `${path} has a hard-coded password: ${line}`,
      );
    });

describe('deployment security', () => {
  it('no container runs as root, publishes an internal port or has a hard-coded password', () => {
    assert.deepEqual([...rootProblems(), ...publishedProblems(), ...passwordProblems()], []);
  });

  it('the security checks cover every Compose file and detect examples of hard-coded passwords', () => {
    assert.deepEqual(
      readdirSync(join(PACKAGE_ROOT, 'docker')).filter((name) => /^compose.*\.ya?ml$/.test(name)),
      ['compose.monitoring.yaml', 'compose.yaml'],
    );
    assert.equal(services.length, 13);
    const written =
      'POSTGRES_PASSWORD: zkp_password\n  - DATABASE_URL=postgres://a:b@c/d\nENV A_TOKEN=x\n  X_TOKEN_FILE: /run/x\n';
    assert.equal([...written.matchAll(LITERAL_SECRET)].length, 3);
  });
});
