/** Checks that the Dockerfile agrees with the repository and the settings. compose.nightly.test.ts builds the images. */

import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { validate } from 'dockerfile-utils';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { SETTINGS } from '../../src/config/index.ts';
import { copyOf, DOCKERFILE, imageOf, readStages } from './dockerfile.ts';
import { environmentProblems } from './settings.ts';

const text = readFileSync(join(PACKAGE_ROOT, DOCKERFILE), 'utf8');
const manifest = JSON.parse(readFileSync(join(PACKAGE_ROOT, 'package.json'), 'utf8')) as { version: string };
const stages = readStages();
const TARGETS = ['coordinator', 'gateway', 'worker', 'worker-gpu'] as const;
const instructions = stages.flatMap((stage) => stage.instructions.map((instruction) => ({ stage, instruction })));

/** Default HTTP port of each service. */
const HEALTH_PORTS = {
  coordinator: SETTINGS['coordinator.http_port'].default,
  gateway: SETTINGS['server.port'].default,
  worker: SETTINGS['metrics.port'].default,
  'worker-gpu': SETTINGS['metrics.port'].default,
};

describe('Dockerfile', () => {
  it('the Dockerfile passes syntax validation', () => {
    assert.deepEqual(
      validate(text).map(({ message, range }) => `line ${range.start.line + 1}: ${message}`),
      [],
    );
  });

  it('the Dockerfile downloads only with npm ci, with install scripts disabled, and with apt-get for the build and worker-gpu', () => {
    const keywords = instructions.map(({ instruction }) => instruction.getKeyword());
    assert.ok(!keywords.includes('ADD'));
    const runs = instructions
      .filter(({ instruction }) => instruction.getKeyword() === 'RUN')
      .map(({ stage, instruction }) => `${stage.name}: ${instruction.getArgumentsContent()}`);
    for (const run of runs) {
      assert.doesNotMatch(run, /\b(curl|wget|apk|npx|npm (install|i|exec))\b/);
      if (/\bapt-get\b/.test(run)) assert.match(run, /^(build|worker-gpu): /);
      if (/\bnpm ci\b/.test(run)) assert.match(run, /npm ci .*--ignore-scripts/);
    }
    assert.equal(runs.filter((run) => /\bnpm ci\b/.test(run)).length, 2);
  });

  it('the Dockerfile copies exactly the paths that .dockerignore allows, all of which exist', () => {
    const sources = instructions
      .filter(({ instruction }) => instruction.getKeyword() === 'COPY')
      .map(({ instruction }) => copyOf(instruction))
      .filter(({ from }) => from === undefined)
      .flatMap((copy) => copy.sources);
    assert.deepEqual(
      sources.filter((source) => !existsSync(join(PACKAGE_ROOT, source))),
      [],
    );
    const ignored = readFileSync(join(PACKAGE_ROOT, '.dockerignore'), 'utf8')
      .split('\n')
      .filter((line) => line !== '' && !line.startsWith('#'));
    assert.equal(ignored[0], '*', '.dockerignore must exclude everything by default');
    const allowed = ignored.filter((line) => line.startsWith('!')).map((line) => line.slice(1));
    assert.deepEqual([...new Set(allowed)].sort(), [...new Set(sources)].sort());
    assert.ok(allowed.every((path) => /^[\w./-]+$/.test(path) && !/^(\.|docker$|docker\/secrets)/.test(path)));
  });
});

for (const target of TARGETS) {
  describe(`${target} image`, () => {
    const image = imageOf(target);

    it(`the ${target} image has a health check that requests /livez on the default port, using a script included in the image`, () => {
      const [command, program = '', url] = image.healthcheck;
      assert.equal(command, 'node');
      assert.ok(image.copies.some(({ from, sources }) => from === undefined && sources.includes(program)));
      assert.equal(url, `http://127.0.0.1:${HEALTH_PORTS[target]}/livez`);
    });

    it(`the environment of the ${target} image contains only non-secret settings and memory tuning variables`, () => {
      const { MALLOC_ARENA_MAX, NODE_OPTIONS, ...settings } = image.env;
      assert.deepEqual(environmentProblems(settings), []);
    });

    it(`the ${target} image has version and license labels and contains the license files`, () => {
      assert.equal(image.labels['org.opencontainers.image.version'], manifest.version);
      assert.equal(image.labels['org.opencontainers.image.licenses'], 'MIT AND GPL-3.0-only');
      for (const file of ['LICENSE', 'NOTICE']) {
        assert.ok(
          image.copies.some(({ sources }) => sources.includes(file)),
          file,
        );
      }
    });
  });
}

it('the images have the OpenTelemetry peers, with all that those depend on', () => {
  const scope = 'node_modules/@opentelemetry';
  assert.ok(imageOf('coordinator').copies.some(({ sources }) => sources.includes(`/build/${scope}`)));
  const { packages } = JSON.parse(readFileSync(join(PACKAGE_ROOT, 'package-lock.json'), 'utf8'));
  const needed = Object.keys(packages)
    .filter((path) => path.startsWith(scope))
    .flatMap((path) => Object.keys(packages[path].dependencies ?? {}));
  assert.deepEqual(new Set(needed.map((name) => name.split('/')[0])), new Set(['@opentelemetry']));
});

it('the images omit the embedded database', () => {
  const read = (name: string): string => readFileSync(join(PACKAGE_ROOT, name), 'utf8');
  assert.equal(JSON.parse(read('package-lock.json')).packages['node_modules/@electric-sql/pglite'].optional, true);
  assert.match(read('docker/Dockerfile'), /npm ci --omit=dev --omit=optional/);
});
