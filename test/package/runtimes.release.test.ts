/**
 * Runs the installed packages in each runtime, test runner and framework that docs/guides/prove-locally.md lists. Every
 * row makes the calls of runtime-checks.cjs, against a real network. The test runners also use every export of the small
 * packages, on each of `NODES`. Needs Linux on x64 and the npm registry.
 */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, readdirSync, renameSync } from 'node:fs';
import { dirname } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { buildSync } from 'esbuild';
import { createClient } from '../../src/client/index.ts';
import { BlockExport } from '../../src/client/tree-blocks/export.ts';
import { groth16 } from '../../src/prover/drop-in/index.ts';
import {
  createProver,
  loadCircuit,
  MerkleTree,
  openDirectoryArtifacts,
  proveTransition,
} from '../../src/prover/index.ts';
import { hashRows } from '../../src/prover/trees/leaf-readers.ts';
import { Anvil } from '../support/anvil.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';
import { type DevProcess, startDev } from '../support/cli.ts';
import { freePort } from '../support/free-port.ts';
import { BENIGN_INPUT, hostileCircuit } from '../support/hostile-calculators.ts';
import { NATIVE_SKIP } from '../support/kernels.ts';
import { TestProcess } from '../support/network/process.ts';
import { serveFiles } from '../support/pages.ts';
import { until } from '../support/polling.ts';
import { removePrivatePostgres } from '../support/remove-postgres.ts';
import { deploySemaphore } from '../support/semaphore-contract.ts';
import { closeSnarkjs, snarkjsWtns } from '../support/snarkjs-oracle.ts';
import { type StaticHost, startHost } from '../support/static-host.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { Application, NODES, NPM_FLAGS } from './application.ts';
import { writeCheckFiles } from './check-files.ts';

const TOOLS = [
  '@cloudflare/workerd-linux-64@1.20261211.1',
  '@deno/linux-x64-glibc@2.9.6',
  '@oven/bun-linux-x64@1.5.0',
  'happy-dom@21.0.4',
  'jsdom@24.1.3',
  'next@16.5.3',
  'react@19.3.1',
  'react-dom@19.3.1',
  'vitest@3.2.7',
  'wrangler@4.80.0',
];

/** Jest resolves its environments from its root directory, so each version is installed in a directory of its own. */
const JEST_VERSIONS = ['29.7.0', '30.5.2'];
const TEST_TIMEOUT_MS = 120_000;

Object.assign(process.env, {
  DENO_NO_UPDATE_CHECK: '1',
  DO_NOT_TRACK: '1',
  NEXT_TELEMETRY_DISABLED: '1',
  NO_COLOR: '1',
  WRANGLER_HIDE_BANNER: 'true',
  WRANGLER_SEND_METRICS: 'false',
});

/** The module that each check receives, and the result that it must return. */
const CHECKS = {
  client: { module: '@zkraft/client', result: '5 cancelled circuit_not_found' },
  verifier: { module: '@zkraft/client/verifier', result: 'true 1 public_signals_malformed' },
  snarkjs: { module: 'snarkjs', result: '42,6 true unsatisfied_constraint' },
  forwarded: { module: 'snarkjs', result: '42' },
  prover: { module: 'zkraft/prover', result: 'prover_aborted 42,6 prover_aborted 42,6 true' },
  native: { module: 'zkraft/prover', result: NATIVE_SKIP ? 'backend_unavailable' : '42,6' },
};
type Check = keyof typeof CHECKS;

const ALL = Object.keys(CHECKS) as Check[];
const WEB: Check[] = ['client', 'verifier'];
const expected = (names: Check[]): string => names.map((name) => CHECKS[name].result).join('\n');

/** The checks that use every export of a module, with their files. */
const EXPORT_CHECKS = {
  client: { module: '@zkraft/client', file: 'client-checks.cjs' },
  clientNode: { module: '@zkraft/client/node', file: 'client-checks.cjs' },
  verifier: { module: '@zkraft/client/verifier', file: 'client-checks.cjs' },
  prover: { module: '@zkraft/prover', file: 'prover-checks.cjs' },
  snarkjs: { module: 'snarkjs', file: 'snarkjs-checks.cjs' },
};
type ExportCheck = keyof typeof EXPORT_CHECKS;

const ALL_EXPORTS = Object.keys(EXPORT_CHECKS) as ExportCheck[];
/** The original snarkjs cannot start its threads from another thread. */
const WITHOUT_ORIGINAL = ALL_EXPORTS.filter((name) => name !== 'snarkjs');
/** The checks that need neither the network nor the original snarkjs. */
const LOCAL: Check[] = ['verifier', 'snarkjs', 'prover'];

type Format = 'cjs' | 'esm';

/** Returns a statement that loads a library, or the default export of a file. */
function load(format: Format, name: string, module: string): string {
  if (format === 'cjs') return `const ${name} = require('${module}');`;
  return `import ${module.startsWith('.') ? '' : '* as '}${name} from '${module}';`;
}

/** Returns the start of a program. It defines `run`, which resolves to the results of the checks. */
function program(names: Check[], format: Format = 'esm', root = '.'): string {
  return `${load(format, 'checks', `${root}/runtime-checks.cjs`)}
    ${names.map((name) => load(format, name, CHECKS[name].module)).join('\n')}
    const run = async () => ${resultsOf(names)};`;
}

const resultsOf = (names: Check[]): string => `[${names.map((name) => `await checks.${name}(${name})`)}].join('\\n')`;

/**
 * Returns a file with four tests, and one more for each of `exportChecks`. The first test starts the threads under fake
 * timers. The globals are compared before any test loads the original snarkjs.
 */
function testFile(names: Check[], exportChecks: ExportCheck[], format: Format, root = '.'): string {
  const runner = format === 'cjs' ? 'jest' : 'vi';
  const loads = ALL_EXPORTS.flatMap((name) => [
    load(format, `${name}Module`, EXPORT_CHECKS[name].module),
    load(format, `${name}Checks`, `${root}/${EXPORT_CHECKS[name].file}`),
  ]);
  const testOf = (name: ExportCheck): string =>
    exportChecks.includes(name)
      ? `test('${name}', async () => void (await watch.useAll(${name}Module, ${name}Checks.${name})));`
      : '';
  return `${load(format, 'watch', `${root}/watch.cjs`)}
    ${loads.join('\n')}
    ${program(names, format, root)}
    afterEach(() => void ${runner}.useRealTimers());
    test('fake timers', async () => {
      ${runner}.useFakeTimers();
      expect(${resultsOf(LOCAL)}).toBe(${JSON.stringify(expected(LOCAL))});
    });
    ${WITHOUT_ORIGINAL.map(testOf).join('\n')}
    test('own functions of the drop-in', () => snarkjsChecks.own(snarkjsModule));
    test('globals', watch.assertNoAddedGlobals);
    test('checks', async () => expect(await run()).toBe(${JSON.stringify(expected(names))}));
    ${testOf('snarkjs')}`;
}

/** The environment that the guide gives. The client needs `fetch`, and the original snarkjs needs Node's APIs. */
const JSDOM_WITH_NODE = `
module.exports = class extends require('jest-environment-jsdom').TestEnvironment {
  customExportConditions = ['node'];
  constructor(...args) {
    super(...args);
    Object.assign(this.global, { fetch, AbortController, AbortSignal, TextDecoder, TextEncoder, setImmediate });
  }
};`;

/** A route whose drop-in is not external, so that the original snarkjs proves. */
const BUNDLED_ROUTE = `
export const dynamic = 'force-dynamic';
export async function GET() {
  const { groth16 } = await import('bundled-snarkjs');
  return new Response(String((await groth16.fullProve({ a: 6, b: 7 }, 'product.wasm', 'product.zkey')).publicSignals));
}`;

const WORKERD_CONFIG = `
using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "main", worker = (compatibilityDate = "2026-01-01", modules = [MODULES])),
    (name = "internet", network = (allow = ["local"])),
  ],
  sockets = [(name = "http", address = "127.0.0.1:PORT", http = (), service = "main")],
);`;

const app = new Application({
  zkraft: 'zkraft',
  '@zkraft/client': '@zkraft/client',
  '@zkraft/prover': '@zkraft/prover',
  'external-client': '@zkraft/client',
  snarkjs: '@zkraft/snarkjs',
  'bundled-snarkjs': '@zkraft/snarkjs',
});
const dataDir = temporaryDirectory('runtimes');
let dev: DevProcess;
let chain: Anvil;
let blockHost: StaticHost;

function write(name: string, contents: string): string {
  mkdirSync(dirname(app.path(name)), { recursive: true });
  return app.write(name, contents);
}

/** Returns the body of a response, once the server has started. */
async function get(server: TestProcess, url: string): Promise<string> {
  let response: Response | undefined;
  await until(async () => {
    response = await fetch(url).catch(() => undefined);
    return response !== undefined || server.hasExited;
  });
  if (!response?.ok) throw server.failure(`did not serve ${url}`);
  return await response.text();
}

/** Returns the address of a Semaphore contract whose first group has the members 1 and 2. */
async function deployGroup() {
  const semaphore = await deploySemaphore(chain);
  await semaphore.send('createGroup');
  await semaphore.send('addMembers', 0, [1n, 2n]);
  return { rpcUrl: chain.url, address: semaphore.address };
}

/** Serves the blocks of a lean tree with the leaves 1 and 2. */
async function serveBlocks(): Promise<StaticHost> {
  const client = createClient({ url: dev.gatewayUrl });
  const tree = await client.appendLeaves((await client.createTree({ kind: 'lean' })).tree_id, [1n, 2n]);
  const blocks = await BlockExport.open(client, tree, app.path('blocks'), { hashRows });
  await blocks.write(tree).finally(() => blocks.close());
  return await startHost({ directories: [app.path('blocks')] });
}

async function proveAppend() {
  const circuit = await loadCircuit(await openDirectoryArtifacts(app.path('.zkraft/artifacts')), 'merkle-append-1-1');
  const tree = await MerkleTree.build({ leaves: [], depth: 1 });
  const links = await tree.applyChanges([{ type: 'append', leaves: [5n] }], { circuits: [circuit.circuitId] });
  await using prover = await createProver({ threads: 0 });
  for await (const { link, proof } of proveTransition(prover, links, () => circuit)) {
    return { link, proof, key: circuit.verificationKey };
  }
  assert.fail('the transition has no link');
}

before(async () => {
  await app.install(TOOLS);
  for (const version of JEST_VERSIONS) {
    write(`jest-${version}/package.json`, '{}');
    const packages = [`jest@${version}`, `jest-environment-jsdom@${version}`];
    await app.run('npm', ['install', ...NPM_FLAGS, `--prefix=jest-${version}`, ...packages]);
  }
  chain = await Anvil.start();
  dev = await startDev(
    dataDir,
    ['--cors-enabled=true', '--cors-allowed-origins=*', '--webhooks-allowed-private-addresses=127.0.0.1'],
    [4],
  );
  const { wasm, zkey, verificationKey: key } = await hostileCircuit('honest');
  const { proof } = await groth16.fullProve(
    BENIGN_INPUT,
    app.write('product.wasm', wasm),
    app.write('product.zkey', zkey),
  );
  app.write('product.wtns', await snarkjsWtns(wasm, BENIGN_INPUT));
  await writeCheckFiles(app);
  const transition = await proveAppend();
  const contract = await deployGroup();
  blockHost = await serveBlocks();
  app.write(
    'fixture.json',
    JSON.stringify({ url: dev.gatewayUrl, key, proof, transition, contract, blocks: blockHost.url }),
  );
  cpSync(new URL('./runtime-checks.cjs', import.meta.url), app.path('runtime-checks.cjs'));
});
after(async () => {
  await closeSnarkjs();
  await blockHost?.close();
  await chain?.stop();
  await dev?.stop('SIGINT');
  await removePrivatePostgres(`${dataDir}/postgres`);
  app.remove();
});

describe('runtimes', () => {
  for (const [name, command, ...flags] of [
    ['Node', process.execPath],
    ['Bun', 'node_modules/@oven/bun-linux-x64/bin/bun'],
    ['Deno', 'node_modules/@deno/linux-x64-glibc/deno', 'run', '-A'],
  ] as const) {
    for (const [format, file] of [
      ['esm', 'main.mjs'],
      ['cjs', 'main.cjs'],
    ] as const) {
      it(`${name} runs every library from ${file} and exits by itself`, async () => {
        // The tier needs a fused multiply-add in WebAssembly, which Bun lacks.
        const names = ALL.filter((check) => name !== 'Bun' || check !== 'native');
        write(file, `${program(names, format)} run().then(console.log);`);
        assert.equal(await app.run(command, [...flags, file]), expected(names));
      });
    }
  }
});

for (const node of NODES) {
  const nodeVersion = execFileSync(node, ['--print', 'process.versions.node'], { encoding: 'utf8' }).trim();
  describe(`test runners on Node ${nodeVersion}`, () => {
    for (const version of JEST_VERSIONS) {
      for (const [environment, names, exportChecks] of [
        ['node', ALL, ALL_EXPORTS],
        ['jsdom', LOCAL, ['verifier', 'prover']],
        ['./jsdom-with-node.cjs', ALL, ALL_EXPORTS],
      ] as [string, Check[], ExportCheck[]][]) {
        it(`Jest ${version} runs ${exportChecks.join(', ')} in the environment ${environment}, and exits by itself`, async () => {
          const root = `jest-${version}`;
          write(`${root}/jsdom-with-node.cjs`, JSDOM_WITH_NODE);
          write(`${root}/jest.test.js`, testFile(names, exportChecks, 'cjs', '..'));
          const config = {
            rootDir: root,
            testEnvironment: environment,
            testTimeout: TEST_TIMEOUT_MS,
            cacheDirectory: 'cache',
          };
          const flags = ['--json', `--config=${JSON.stringify(config)}`];
          const report = await app.run(node, [`${root}/node_modules/.bin/jest`, ...flags]);
          assert.equal(JSON.parse(report).numPassedTests, 4 + exportChecks.length);
        });
      }
    }

    for (const [environment, pool, poolChecks] of [
      ['node', 'forks', ALL_EXPORTS],
      ['node', 'threads', WITHOUT_ORIGINAL],
      ['node', 'vmForks', ALL_EXPORTS],
      ['node', 'vmThreads', WITHOUT_ORIGINAL],
      ['jsdom', 'forks', ALL_EXPORTS],
      ['jsdom', 'vmThreads', WITHOUT_ORIGINAL],
      // happy-dom sends an origin, so the gateway forbids the calls of an operator.
      ['happy-dom', 'forks', ['verifier', 'prover']],
      ['happy-dom', 'vmThreads', ['verifier']],
    ] as [string, string, ExportCheck[]][]) {
      // Vitest replaces AbortSignal with that of jsdom, which `fetch` rejects from Node 24 on. The guide states this limit.
      const canFetch = environment !== 'jsdom' || Number.parseInt(nodeVersion, 10) < 24;
      const canRun = (name: string): boolean => canFetch || !name.startsWith('client');
      const exportChecks = poolChecks.filter(canRun);
      it(`Vitest runs ${exportChecks.join(', ')} in the environment ${environment} and the pool ${pool}`, async () => {
        const flags = [
          '--globals',
          `--environment=${environment}`,
          `--pool=${pool}`,
          `--testTimeout=${TEST_TIMEOUT_MS}`,
        ];
        const file = write('vitest.test.mjs', testFile(ALL.filter(canRun), exportChecks, 'esm'));
        const report = await app.run(node, ['node_modules/.bin/vitest', 'run', ...flags, file]);
        assert.match(report, new RegExp(`Tests.* ${4 + exportChecks.length} passed`));
      });
    }
  });
}

describe('deployments', () => {
  for (const bundler of ['turbopack', 'webpack']) {
    it(`a Next.js standalone build with ${bundler} runs every library, and the client and verifier in its edge runtime`, async (t) => {
      const route = (names: Check[]): string => `${program(names, 'esm', '../..')}
        export const dynamic = 'force-dynamic';
        export const GET = async () => new Response(await run());`;
      write('app/node/route.js', route(ALL));
      write('app/external/route.js', route(WEB).replaceAll('@zkraft/client', 'external-client'));
      write('app/edge/route.js', `${route(WEB)} export const runtime = 'edge';`);
      write('app/bundled/route.js', BUNDLED_ROUTE);
      const serverExternalPackages = ['zkraft', 'snarkjs', 'external-client'];
      const config = { output: 'standalone', outputFileTracingRoot: app.directory, serverExternalPackages };
      write('next.config.js', `module.exports = ${JSON.stringify(config)};`);
      await app.node('node_modules/.bin/next', 'build', `--${bundler}`);

      // Move the output, so that it cannot find a missing file in the application's node_modules.
      const cwd = `${temporaryDirectory('standalone')}/server`;
      renameSync(app.path('.next/standalone'), cwd);
      for (const type of ['wasm', 'wtns', 'zkey']) cpSync(app.path(`product.${type}`), `${cwd}/product.${type}`);
      const env = { ...process.env, HOSTNAME: '127.0.0.1', PORT: String(await freePort()) };
      const server = new TestProcess('Next.js', ['server.js'], { cwd, env });
      t.after(() => server.kill());
      for (const [path, names] of Object.entries({ node: ALL, external: WEB, edge: WEB })) {
        assert.equal(await get(server, `http://127.0.0.1:${env.PORT}/${path}`), expected(names));
      }
      assert.doesNotMatch(server.stderr, /ZKRAFT_BUNDLED/);
      if (bundler === 'webpack') return;
      assert.equal(await get(server, `http://127.0.0.1:${env.PORT}/bundled`), '42,6');
      await until(() => /ZKRAFT_BUNDLED.*serverExternalPackages/.test(server.stderr));
    });
  }

  it('workerd runs the client and verifier in a worker that Wrangler built', async (t) => {
    write('worker.js', `${program(WEB)} export default { fetch: async () => new Response(await run()) };`);
    const flags = ['--dry-run', '--name=test', '--compatibility-date=2026-01-01', '--outdir=worker'];
    await app.node('node_modules/.bin/wrangler', 'deploy', 'worker.js', ...flags);
    const kernel = readdirSync(app.path('worker')).find((name) => name.includes('.wasm'));
    const modules = `(name = "worker.js", esModule = embed "worker.js"), (name = "${kernel}", wasm = embed "${kernel}")`;
    const port = String(await freePort());
    const config = write('worker/config.capnp', WORKERD_CONFIG.replace('MODULES', modules).replace('PORT', port));
    const command = app.path('node_modules/@cloudflare/workerd-linux-64/bin/workerd');
    const server = new TestProcess('workerd', ['serve', config], { command });
    t.after(() => server.kill());
    assert.equal(await get(server, `http://127.0.0.1:${port}`), expected(WEB));
  });

  it('Chromium runs the client and the verifier from a bundle', {
    skip: skipWithoutBrowser,
  }, async (t) => {
    const entry = write('page/source.js', `${program(WEB, 'esm', '..')} globalThis.run = run;`);
    // The verifier looks for its kernel modules relative to the script.
    buildSync({ entryPoints: [entry], outfile: app.path('page/scripts/main.js'), bundle: true, format: 'esm' });
    cpSync(app.path('node_modules/@zkraft/client/dist/src/prover/kernels'), app.path('page/kernels'), {
      recursive: true,
    });
    write('page/index.html', '<script type="module" src="scripts/main.js"></script>');
    const url = await serveFiles(t, [app.path('page')]);
    const browser = await launchBrowser();
    t.after(() => browser.close());
    const page = await browser.newPage();
    await page.goto(url);
    assert.equal(await page.evaluate('run()'), expected(WEB));
  });
});
