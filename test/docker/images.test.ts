/** Static checks of the Dockerfile: image contents, users, commands and health checks. */

import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { validate } from 'dockerfile-utils';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { SETTINGS } from '../../src/config/index.ts';
import { readCompose } from './compose.ts';
import { copyOf, DOCKERFILE, imageOf, readStages, words } from './dockerfile.ts';
import { environmentProblems } from './settings.ts';

const text = readFileSync(join(PACKAGE_ROOT, DOCKERFILE), 'utf8');
const manifest = JSON.parse(readFileSync(join(PACKAGE_ROOT, 'package.json'), 'utf8')) as { version: string };
const stages = readStages();
const TARGETS = ['coordinator', 'gateway', 'worker'] as const;
const instructions = stages.flatMap((stage) => stage.instructions.map((instruction) => ({ stage, instruction })));

/** Default HTTP port of each service. */
const HEALTH_PORTS = {
  coordinator: SETTINGS['coordinator.http_port'].default,
  gateway: SETTINGS['server.port'].default,
  worker: SETTINGS['metrics.port'].default,
};
const OTHER_PORTS = {
  coordinator: [SETTINGS['coordinator.grpc_port'].default, SETTINGS['coordinator.raft.raft_port'].default],
  gateway: [],
  worker: [],
};

describe('Dockerfile', () => {
  it('the Dockerfile passes syntax validation', () => {
    assert.deepEqual(
      validate(text).map(({ message, range }) => `line ${range.start.line + 1}: ${message}`),
      [],
    );
  });

  it('the only base images are a pinned slim Node image and, for backups, the PostgreSQL image that Compose uses', () => {
    const bases = new Set(stages.map(({ from }) => from).filter((from) => !stages.some(({ name }) => name === from)));
    const [node = '', postgres, ...more] = bases;
    assert.deepEqual(more, []);
    assert.match(node, /^node:\d+\.\d+\.\d+-bookworm-slim(@sha256:[0-9a-f]{64})?$/);
    // Both images must use the same Debian release, so that the copied Node binary finds its shared libraries.
    assert.match(postgres ?? '', /^postgres:\d+\.\d+-bookworm$/);
    assert.equal(postgres, readCompose().services.postgres?.image);
    assert.equal(imageOf('backup').base, postgres);
    const { labels, base } = imageOf('coordinator');
    assert.equal(labels['org.opencontainers.image.base.name'], `docker.io/library/${base.split('@')[0]}`);
  });

  it('the Dockerfile downloads packages only with npm ci, with install scripts disabled', () => {
    const keywords = instructions.map(({ instruction }) => instruction.getKeyword());
    assert.ok(!keywords.includes('ADD'));
    const runs = instructions
      .filter(({ instruction }) => instruction.getKeyword() === 'RUN')
      .map(({ instruction }) => instruction.getArgumentsContent() ?? '');
    for (const run of runs) {
      assert.doesNotMatch(run, /\b(curl|wget|apt-get|apk|npx|npm (install|i|exec))\b/);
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

  it('every COPY --from instruction names an earlier build stage', () => {
    for (const { stage, instruction } of instructions.filter((entry) => entry.instruction.getKeyword() === 'COPY')) {
      const { from } = copyOf(instruction);
      if (from === undefined) continue;
      const above = stages.findIndex(({ name }) => name === from);
      assert.ok(above >= 0 && above < stages.indexOf(stage), `${stage.name} copies from ${from}`);
    }
  });
});

for (const target of TARGETS) {
  describe(`${target} image`, () => {
    const image = imageOf(target);

    it(`the ${target} image contains production dependencies and compiled code, but no TypeScript sources`, () => {
      const packages = stages.find(({ name }) => name === 'packages');
      const run = packages?.instructions.find((entry) => entry.getKeyword() === 'RUN')?.getArgumentsContent() ?? '';
      assert.match(run, /--omit=dev/);
      const from = image.copies.filter((copy) => copy.from !== undefined).map((copy) => `${copy.from} ${copy.target}`);
      assert.deepEqual(from, ['packages node_modules', 'build dist']);
      assert.ok(
        !image.copies.some(({ sources }) => sources.some((source) => /^(src|test|scripts|bench)/.test(source))),
      );
    });

    it(`the ${target} image runs as a non-root user, specified by numeric ID`, () => {
      assert.match(image.user, /^[1-9]\d{3,}:[1-9]\d{3,}$/);
    });

    it(`the image starts zkraft ${target} without a shell, so that signals reach the Node process`, () => {
      assert.deepEqual(image.entrypoint, ['node', 'dist/src/cli/main.js']);
      assert.deepEqual(image.cmd, [target]);
      assert.equal(image.stopSignal, 'SIGTERM');
      assert.equal(image.workdir, '/opt/zkraft');
      assert.ok(image.copies.some(({ sources }) => sources.some((source) => source.endsWith('/dist'))));
    });

    it(`the ${target} image has a health check that requests /livez on the default port, using a script included in the image`, () => {
      const [command, program = '', url] = image.healthcheck;
      assert.equal(command, 'node');
      assert.ok(image.copies.some(({ from, sources }) => from === undefined && sources.includes(program)));
      assert.equal(url, `http://127.0.0.1:${HEALTH_PORTS[target]}/livez`);
    });

    it(`the ${target} image exposes the default ports of the service`, () => {
      assert.deepEqual([...image.ports].sort(), [HEALTH_PORTS[target], ...OTHER_PORTS[target]].sort());
    });

    it(`the environment of the ${target} image contains only non-secret settings and memory tuning variables`, () => {
      const { MALLOC_ARENA_MAX, NODE_OPTIONS, ...settings } = image.env;
      assert.deepEqual(environmentProblems(settings), []);
      assert.equal(MALLOC_ARENA_MAX, '2');
      assert.equal(NODE_OPTIONS, target === 'worker' ? undefined : '--max-semi-space-size=4 --v8-pool-size=1');
      assert.ok(Object.keys(image.env).length > 0);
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

describe('backup image', () => {
  it('the backup image has the same application files, user and entry point as the service images', () => {
    const [backup, other] = [imageOf('backup'), imageOf('coordinator')];
    assert.deepEqual(
      backup.copies.map(({ from, sources, target }) => [from, sources.join(), target]),
      [
        ['runtime', '/usr/local/bin/node', '/usr/local/bin/node'],
        ['runtime', other.workdir, '.'],
      ],
    );
    for (const part of ['user', 'workdir', 'entrypoint', 'stopSignal'] as const) {
      assert.deepEqual(backup[part], other[part], part);
    }
  });
});

describe('volume mount points', () => {
  it('the Dockerfile creates the data and Raft directories and assigns their ownership to the image user', () => {
    const runtime = stages.find(({ name }) => name === 'runtime');
    const runs = runtime?.instructions.filter((entry) => entry.getKeyword() === 'RUN') ?? [];
    const created = runs.flatMap((entry) => words(entry)).filter((word) => word.startsWith('/var/lib/zkp/'));
    const image = imageOf('worker');
    assert.deepEqual(created.sort(), [image.env.ZKRAFT_DATA_DIR, SETTINGS['coordinator.raft.raft_dir'].default].sort());
    const [user, group] = image.user.split(':');
    const run = runs.map((entry) => entry.getArgumentsContent()).join('\n');
    assert.match(run, new RegExp(`--owner ${user} --group ${group}\\b`));
  });
});
