/**
 * Bundles the compiled entry points in `dist/src`, and the sources of the console, into `dist/bundles`. See
 * docs/design/build.md.
 */
import { cpSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { build, transform } from 'esbuild';

/** The bundles that start threads or read the package's files, and therefore run only from their installed location. */
const INSTALLED_BUNDLES = {
  'client-node': 'src/client/node.js',
  commands: 'src/cli/bundled-commands.js',
  prover: 'src/prover/index.js',
  'proving-thread': 'src/prover/proving-thread.js',
  'setup-thread': 'src/prover/setup/setup-thread.js',
  snarkjs: 'src/prover/drop-in/index.js',
  verifier: 'src/prover/verifier/node.js',
};

/** The bundles that need no other file, so that an application can include them in its own bundle. */
const PORTABLE_BUNDLES = {
  client: 'src/client/index.js',
  'verifier-embedded': 'src/prover/verifier/embedded.js',
};

/** The files that the gateway serves unchanged at `/assets`, by name. Paths are relative to the repository root. */
const WEB_COPIES = {
  'api-reference.css': 'src/gateway/api-reference.css',
  'api-reference.js': 'src/gateway/api-reference.js',
  'fma2.wasm': 'src/prover/kernels/binaries/fma2.wasm',
  'icon.svg': 'src/console/icon.svg',
  'int2.wasm': 'src/prover/kernels/binaries/int2.wasm',
  'swagger-ui-bundle.js': 'node_modules/swagger-ui-dist/swagger-ui-bundle.js',
  'swagger-ui-bundle.js.LICENSE.txt': 'node_modules/swagger-ui-dist/swagger-ui-bundle.js.LICENSE.txt',
  'swagger-ui.css': 'node_modules/swagger-ui-dist/swagger-ui.css',
};

/** The subsystems whose type declarations the libraries use. */
const DECLARED_SUBSYSTEMS = ['client', 'common', 'prover'];

/** What an installed bundle does inside an application's bundle. The drop-in must work wherever snarkjs does. */
const IF_BUNDLED = {
  snarkjs: `process.emitWarning(message + ' Until then, the slower original snarkjs runs.', { code: 'ZKRAFT_BUNDLED' });
  module.exports = require('snarkjs');
  return;`,
  others: "throw Object.assign(new Error(message), { name: 'ZkraftError', code: 'backend_unavailable' });",
};

/** Returns the first statements of an installed bundle. They run before the bundle loads any package. */
const prologue = (name) => `'use strict';
if (typeof __dirname !== 'string' || !require('node:fs').existsSync(__dirname + '/types/package.json')) {
  const message = 'zkraft was included in an application bundle, where it cannot find its thread and WebAssembly files. ' +
    'Mark the package as external under the name by which it is imported (with esbuild, pass --external:zkraft, ' +
    '--external:@zkraft/* or --external:snarkjs; with Next.js, set serverExternalPackages), and install it next to the bundle.';
  ${IF_BUNDLED[name] ?? IF_BUNDLED.others}
}
// File tracers, such as that of Next.js, recognize these expressions and deploy the files that the bundle opens.
function __files(name, use) {
  use(require('node:path').join(__dirname, 'proving-thread.cjs'));
  use(require('node:path').join(__dirname, 'setup-thread.cjs'));
  use(require('node:path').join(__dirname, '../src/common', name));
  use(require('node:path').join(__dirname, '../src/prover', name));
}
// Test environments such as jsdom remove or replace these globals.
const { setImmediate, setTimeout, clearTimeout } = require('node:timers');
const { TextDecoder, TextEncoder } = require('node:util');
const { URL } = require('node:url');
const __urlOf = (path) => new URL(path, require('node:url').pathToFileURL(__filename)).href;`;

/**
 * Returns a plugin that gives each bundled module the `import.meta.url` of its compiled file in `dist/src`, so that
 * relative URLs refer to the same files with and without bundling.
 */
function preserveModuleUrls(outdir) {
  async function load({ path }) {
    const source = readFileSync(path, 'utf8');
    if (!source.includes('import.meta')) return undefined;
    const { code } = await transform(source, { define: { 'import.meta.url': '__moduleUrl' } });
    return { contents: `const __moduleUrl = __urlOf(${JSON.stringify(relative(outdir, path))});\n${code}` };
  }
  return { name: 'preserve-module-urls', setup: (plugin) => plugin.onLoad({ filter: /\.js$/ }, load) };
}

/** Returns the licence notices of the packages to which the files in `paths` belong. */
export function licenceNotices(root, paths) {
  const directories = new Set(paths.flatMap((path) => /^.*node_modules\/(@[^/]+\/)?[^/]+/.exec(path)?.[0] ?? []));
  const notices = [...directories].sort().map((directory) => {
    const read = (file) => readFileSync(join(root, directory, file), 'utf8').trim();
    const { name, version, license } = JSON.parse(read('package.json'));
    const files = readdirSync(join(root, directory)).filter((file) => /^(licen[cs]e|notice)/i.test(file));
    return [`${name} ${version} (${license})`, ...files.map(read)].join('\n\n');
  });
  return ['The files in this directory include the following packages.', ...notices].join(`\n\n${'-'.repeat(80)}\n`);
}

/** Writes the files that the gateway serves at `/assets` to `outdir`. */
async function bundleWeb(root, outdir) {
  const { metafile } = await build({
    absWorkingDir: root,
    entryPoints: [
      { in: 'src/console/main.tsx', out: 'console' },
      { in: 'src/console/console.css', out: 'console' },
    ],
    outdir,
    bundle: true,
    alias: { 'csv-parse': 'csv-parse/browser/esm' },
    splitting: true,
    minify: true,
    format: 'esm',
    target: 'es2023',
    legalComments: 'none',
    banner: { js: '/*! Third-party licences: licences.txt */' },
    metafile: true,
  });
  for (const [name, path] of Object.entries(WEB_COPIES)) cpSync(join(root, path), join(outdir, name));
  const sources = [...Object.keys(metafile.inputs), ...Object.values(WEB_COPIES)];
  writeFileSync(join(outdir, 'licences.txt'), `${licenceNotices(root, sources)}\n`);
}

/** Inlines @noble/hashes into the module that imports it, because browsers load `zkraft/verifier` from `dist/src`. */
async function inlineKeccak(root, dist) {
  await build({
    entryPoints: [join(root, 'src/prover/circuits/transition/keccak.ts')],
    outfile: join(dist, 'src/prover/circuits/transition/keccak.js'),
    bundle: true,
    format: 'esm',
    banner: {
      js: `/*! Includes @noble/hashes.\n\n${readFileSync(join(root, 'node_modules/@noble/hashes/LICENSE'))}\n*/`,
    },
  });
}

/** Writes the verifier for edge runtimes, and the kernel module that it imports. */
async function bundleEdge(dist, outdir) {
  const { withoutSharing } = await import(pathToFileURL(join(dist, 'src/prover/kernels/unshared.js')));
  const kernel = withoutSharing(readFileSync(join(dist, 'src/prover/kernels/binaries/int2.wasm')));
  writeFileSync(join(outdir, 'int2-unshared.wasm'), kernel);
  await build({
    entryPoints: [join(dist, 'src/prover/verifier/edge.js')],
    outfile: join(outdir, 'verifier-edge.mjs'),
    bundle: true,
    format: 'esm',
    external: ['*.wasm?module'],
  });
}

/** Replaces the `bundles` directory in `dist`. `dist` must be an absolute path. */
export async function bundle(dist) {
  await inlineKeccak(dirname(dist), dist);
  const outdir = join(dist, 'bundles');
  rmSync(outdir, { recursive: true, force: true });
  const options = {
    absWorkingDir: dist,
    outdir,
    outExtension: { '.js': '.cjs' },
    bundle: true,
    format: 'cjs',
    platform: 'node',
    target: 'node20.19',
    packages: 'external',
    logOverride: { 'empty-import-meta': 'error' },
  };
  for (const [name, entry] of Object.entries(INSTALLED_BUNDLES)) {
    await build({
      ...options,
      entryPoints: { [name]: entry },
      banner: { js: prologue(name) },
      // For `require`, lru-cache exports an ES module, which the VM pools of Vitest cannot load.
      alias: { 'lru-cache': fileURLToPath(import.meta.resolve('lru-cache')) },
      footer: { js: '/*! May include lru-cache, which is licensed under https://blueoakcouncil.org/license/1.0.0 */' },
      plugins: [preserveModuleUrls(outdir)],
    });
  }
  await build({
    ...options,
    entryPoints: PORTABLE_BUNDLES,
    loader: { '.wasm': 'binary' },
    // The embedded verifier never evaluates the default kernel URLs, which are the only use of import.meta.url.
    define: { 'import.meta.url': 'undefined' },
  });
  await bundleEdge(dist, outdir);
  await bundleWeb(dirname(dist), join(outdir, 'web'));
  // TypeScript takes the module format of a declaration file from the nearest package.json.
  const filter = (path) => path.endsWith('.d.ts') || statSync(path).isDirectory();
  for (const name of DECLARED_SUBSYSTEMS) {
    cpSync(join(dist, 'src', name), join(outdir, 'types', name), { recursive: true, filter });
  }
  writeFileSync(join(outdir, 'types/package.json'), '{ "type": "commonjs" }\n');
}
