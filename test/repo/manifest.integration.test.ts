import assert from 'node:assert/strict';
import { test } from 'node:test';
import { VERSION } from '../../src/common/index.ts';
import { filesUnder, packageOf, read } from './source-tree.ts';

/**
 * The packages whose private interfaces or files zkraft uses, and where. An application does not get our lock file, so
 * a range would let it install a version that no test has seen.
 */
const PINNED = {
  '@electric-sql/pglite': 'the main loop and timers, in embedded-thread.ts',
  '@grpc/grpc-js':
    'connectors, servers and streams, in channel-sockets.ts, http2.ts, rejections.ts and artifact-sender.ts, and a subclass of ServerCredentials, in grpc-server.ts',
  circom2: 'circom.wasm and the bindings of its runner, in compile.ts',
  circomlib: 'the text of the Poseidon templates, in compile.ts',
  pg: "a client's connection, host and process ID, in store/connection.ts, its TLS option and authentication events, in store/connection-tls.ts, and a query's handler of COPY data, in store/database.ts",
  piscina: "a running pool's options and the order of its events, in thread-pool.ts",
  snarkjs: 'its templates and the layout of its files, in solidity-verifier.ts and scripts/pack.mjs',
};

test('each package whose private interfaces zkraft uses is pinned, and installed once for production', () => {
  const { dependencies, optionalDependencies } = JSON.parse(read('package.json'));
  const declared = { ...dependencies, ...optionalDependencies };
  const locked = Object.entries<{ version: string; dev?: boolean }>(JSON.parse(read('package-lock.json')).packages);
  for (const [name, use] of Object.entries(PINNED)) {
    const copies = locked.filter(([path, { dev }]) => path.endsWith(`node_modules/${name}`) && !dev);
    assert.deepEqual(
      copies.map(([, { version }]) => version),
      [declared[name]],
      `${name} must have one exact version: zkraft depends on ${use}`,
    );
  }
});

test("the names of tarballs and images in the documentation and in docker/ have the package's version", () => {
  const paths = ['README.md', ...['docs', 'docker', 'examples', 'packages'].flatMap((path) => filesUnder(path))];
  const named = /(?:zkraft[a-z-]*[-:]|ZKRAFT_VERSION:-|image\.version=")(\d+\.\d+\.\d+(?:-[a-z]+\.\d+)?)/g;
  const found = paths.flatMap((path) => [...read(path).matchAll(named)].map(([, version]) => ({ path, version })));
  assert.ok(found.length > 0);
  assert.deepEqual(
    found.filter(({ version }) => version !== VERSION),
    [],
  );
});

test("the CLI's bundle requires only declared dependencies, among them Fastify, gRPC and pg", () => {
  const code = filesUnder('dist/bundles/cli', '.cjs').map(read).join('');
  const required = code.match(/(?<=\brequire\(")(?!\.|node:)[^"]+/g)?.map(packageOf) ?? [];
  const { dependencies } = JSON.parse(read('package.json'));
  assert.deepEqual(
    required.filter((name) => !(name in dependencies)),
    [],
  );
  for (const name of ['fastify', '@grpc/grpc-js', 'pg']) assert.ok(required.includes(name), name);
  for (const name of ['typebox', '@peculiar/x509']) assert.ok(code.includes(`\n${name} `), `the notice of ${name}`);
});
