/** The layers of the code. Biome checks cycles, entry modules and the use of `process.env`: see biome.jsonc. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { read, sourceFiles } from './source-tree.ts';

/** For each subsystem, the other subsystems that it may import. */
const MAY_IMPORT: Readonly<Record<string, readonly string[]>> = {
  common: [],
  config: ['prover', 'common'],
  raft: ['common'],
  prover: ['common'],
  client: ['common'],
  console: ['client', 'prover', 'common'],
  tasks: ['prover', 'common'],
  store: ['api', 'tasks', 'prover', 'config', 'common'],
  worker: ['tasks', 'prover', 'config', 'common'],
  api: ['tasks', 'prover', 'common'],
  gateway: ['api', 'store', 'tasks', 'prover', 'config', 'common'],
  coordinator: ['store', 'raft', 'tasks', 'prover', 'config', 'common'],
  launch: ['gateway', 'worker', 'coordinator', 'store', 'raft', 'prover', 'config', 'common'],
  deploy: ['launch', 'store', 'config', 'common'],
  dev: ['deploy', 'launch', 'store', 'raft', 'prover', 'config', 'common'],
  backup: ['deploy', 'launch', 'store', 'raft', 'config', 'common'],
  kubernetes: ['backup', 'deploy', 'launch', 'client', 'worker', 'store', 'prover', 'config', 'common'],
  bench: ['dev', 'deploy', 'launch', 'client', 'worker', 'store', 'prover', 'config', 'common'],
  cli: ['backup', 'dev', 'deploy', 'launch', 'client', 'store', 'tasks', 'prover', 'config', 'common', 'bench'],
  testing: ['cli', 'client', 'common'],
};

/**
 * The layers of a directory, from the top down. Each file or subdirectory may import only those on lower lines.
 * src/prover/README.md describes the layers.
 */
const LAYERS: Readonly<Record<string, readonly (readonly string[])[]>> = {
  'src/prover/': [
    ['drop-in'],
    ['browser'],
    ['index.ts', 'internal.ts', 'verifier'],
    ['standalone.ts', 'validation'],
    ['create-prover.ts'],
    ['prover.ts', 'setup'],
    ['proving-thread.ts'],
    ['merkle-tree.ts', 'sparse-tree.ts', 'artifacts'],
    ['circuits'],
    ['trees'],
    ['backends'],
    ['witness', 'threads', 'pairing', 'msm', 'polynomials'],
    ['node'],
    ['kernels', 'formats'],
    ['bn254'],
    ['types.ts'],
    ['claims.ts'],
  ],
  'src/prover/backends/': [
    ['registry.ts'],
    ['thread-calls.ts'],
    ['webgpu'],
    ['wasm', 'snarkjs', 'command'],
    ['backend.ts'],
    ['common-calls.ts'],
    ['scheduler.ts', 'proof-steps.ts'],
    ['policy.ts', 'shared-circuits.ts'],
  ],
};

/** Returns the subsystem of a path: `prover` for `src/prover/x.ts`, `bench` for `bench/x.ts`. */
const subsystemOf = (path: string): string => path.split('/')[path.startsWith('src/') ? 1 : 0] ?? '';
const isShipped = (path: string | undefined): path is string => path !== undefined && /^(src|bench)\//.test(path);
const files = sourceFiles();

describe('imports', () => {
  it('each subsystem imports only the subsystems that MAY_IMPORT allows for it', () => {
    const offenders = files.flatMap((file) =>
      file.imports
        .filter((i) => isShipped(i.target))
        .map((i) => ({
          from: subsystemOf(file.path),
          to: subsystemOf(i.target as string),
          what: `${file.path} -> ${i.target}`,
        }))
        .filter(({ from, to }) => from !== to && !MAY_IMPORT[from]?.includes(to))
        .map(({ what }) => what),
    );
    assert.deepEqual(offenders, []);
  });

  it("the prover and the client cannot reach the services' helpers in src/common", () => {
    const parts = ['core', 'node', 'inputs'];
    const partOf = (path = ''): number => parts.findIndex((part) => path.startsWith(`src/common/${part}/`));
    const offenders = files.flatMap(({ path, imports }) => {
      // Each part may import only itself and the parts before it.
      const last = /^src\/(prover|client)\//.test(path) ? parts.length : partOf(path);
      if (last < 0) return [];
      return imports
        .filter(({ target }) => target?.startsWith('src/common/') && (partOf(target) < 0 || partOf(target) > last))
        .map(({ target }) => `${path} -> ${target}`);
    });
    assert.deepEqual(offenders, []);
  });

  it('every subsystem is listed in MAY_IMPORT', () => {
    assert.deepEqual(
      [...new Set(files.map((file) => subsystemOf(file.path)))].filter((directory) => !(directory in MAY_IMPORT)),
      [],
    );
  });

  for (const [directory, layers] of Object.entries(LAYERS)) {
    const inside = files.filter(({ path }) => path.startsWith(directory));
    const partOf = (path: string): string => path.slice(directory.length).split('/')[0] as string;
    const layerOf = (path: string): number => layers.findIndex((layer) => layer.includes(partOf(path)));

    it(`LAYERS lists exactly the files and subdirectories of ${directory}`, () => {
      assert.deepEqual([...new Set(inside.map(({ path }) => partOf(path)))].sort(), layers.flat().sort());
    });

    it(`every import within ${directory}, including type-only and dynamic imports, points to a lower layer`, () => {
      const offenders = inside.flatMap(({ path, imports }) =>
        imports
          .flatMap(({ target }) => (target?.startsWith(directory) && layerOf(target) >= 0 ? [target] : []))
          .filter((target) => partOf(target) !== partOf(path) && layerOf(target) <= layerOf(path))
          .map((target) => `${path} -> ${target}`),
      );
      assert.deepEqual(offenders, []);
    });
  }

  it("the package omits the contributors' benchmarks, and no other code in it imports them", () => {
    const directory = 'bench/internal';
    assert.ok(JSON.parse(read('package.json')).files.includes(`!dist/${directory}`));
    const importers = files.filter(({ imports }) => imports.some(({ target }) => target?.startsWith(directory)));
    assert.deepEqual(
      importers.map(({ path }) => path).filter((path) => !path.startsWith(directory)),
      [],
    );
  });

  it('shipped code imports nothing from test/, kernels/ or scripts/', () => {
    const offenders = files.filter(({ imports }) =>
      imports.some(({ target }) => /^(test|kernels|scripts)\//.test(target ?? '')),
    );
    assert.deepEqual(
      offenders.map(({ path }) => path),
      [],
    );
  });

  // Other subsystems have subdirectories with these names, and Biome does not resolve a specifier.
  it('other subsystems import src/tasks and src/worker only through index.ts', () => {
    const offenders = files.flatMap(({ path, imports }) =>
      imports
        .filter(({ target = '' }) => /^src\/(tasks|worker)\/(?!index\.ts)/.test(target))
        .filter(({ target = '' }) => subsystemOf(target) !== subsystemOf(path))
        .map(({ target }) => `${path} -> ${target}`),
    );
    assert.deepEqual(offenders, []);
  });

  it('code outside src/prover/backends imports only backend.ts of the wasm backend, and the Groth16 core for browsers', () => {
    const offenders = files
      .filter(({ path }) => path.startsWith('src/') && !path.startsWith('src/prover/backends/'))
      .flatMap(({ path, imports }) => imports.map(({ target }) => `${path} -> ${target}`))
      .filter((edge) => /-> src\/prover\/backends\/wasm\/(?!backend\.ts)/.test(edge))
      .filter((edge) => !/^src\/prover\/browser\/.* -> .*\/groth16\/core\.ts$/.test(edge));
    assert.deepEqual(offenders, []);
  });

  it('the CLI imports src/dev only to run, find or describe a local network', () => {
    const importers = files.filter(
      ({ path, imports }) =>
        path.startsWith('src/cli/') &&
        // Any command may recognize the directory of a local network.
        imports.some(({ target }) => target?.startsWith('src/dev/') && target !== 'src/dev/local-network.ts'),
    );
    assert.deepEqual(
      importers.map(({ path }) => path),
      [
        'src/cli/commands/cluster.ts',
        'src/cli/commands/dev.ts',
        'src/cli/commands/info/index.ts',
        'src/cli/shared/network/network.ts',
      ],
    );
  });

  it('only the bench command imports the benchmarks, and the registry does not load their code', () => {
    const importers = files.filter(
      ({ path, imports }) => !path.startsWith('bench/') && imports.some(({ target }) => target?.startsWith('bench/')),
    );
    assert.deepEqual(
      importers.map(({ path }) => path),
      ['src/cli/commands/bench.ts'],
    );
    // The help of the CLI loads these modules.
    const isShared = (path = ''): boolean => /^bench\/(harness\/|(index|options)\.ts)/.test(path);
    const loaded = files
      .filter(({ path }) => isShared(path))
      .flatMap(({ imports }) =>
        imports.filter(({ target, dynamic, typeOnly }) => isShipped(target) && !dynamic && !typeOnly),
      )
      .filter(({ target }) => !isShared(target) && !/^src\/common\/(core\/)?index\.ts$/.test(target ?? ''));
    assert.deepEqual(loaded, []);
  });

  it('the replicated state machine uses no I/O, clock or randomness', () => {
    const pure = files.filter((file) => file.path.startsWith('src/coordinator/state/'));
    assert.ok(pure.length > 0);
    for (const file of pure) {
      const outside = file.imports.filter(
        (i) => i.target === undefined || !/^src\/(common|tasks|coordinator\/state)\//.test(i.target),
      );
      assert.deepEqual(
        outside.map((i) => i.specifier),
        [],
        file.path,
      );
      assert.doesNotMatch(
        file.text,
        /Date\.now|new Date\(\)|Math\.random|performance\.now|randomBytes|randomUUID|setTimeout|setInterval|process\./,
        file.path,
      );
    }
  });
});
