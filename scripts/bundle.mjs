/**
 * Bundles the compiled entry points in `dist/src`, and the sources of the console, into `dist/bundles`. See
 * docs/design/build.md.
 */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join, relative } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { deflateSync } from 'node:zlib';

/** The bundles that start threads or read the package's files, and therefore run only from their installed location. */
const INSTALLED_BUNDLES = {
  'client-node': 'src/client/node.js',
  prover: 'src/prover/index.js',
  'prover-standalone': 'src/prover/standalone.js',
  'proving-thread': 'src/prover/proving-thread.js',
  'setup-thread': 'src/prover/setup/setup-thread.js',
  snarkjs: 'src/prover/drop-in/index.js',
  'snarkjs-command': 'src/prover/drop-in/command.js',
  testing: 'src/testing/index.js',
  verifier: 'src/prover/verifier/node.js',
};

/** The bundles that need no other file, so that an application can include them in its own bundle. */
const PORTABLE_BUNDLES = {
  client: 'src/client/index.js',
  'verifier-embedded': 'src/prover/verifier/embedded.js',
};

/**
 * The packages that the CommonJS libraries include, because test runners could not load them otherwise. Jest has no
 * `import()` without a flag, and Vitest's VM pools reject the ES module that lru-cache exports for `require`.
 */
const INCLUDED_PACKAGES = /^(@noble\/hashes|csv-parse|lru-cache|micro-eth-signer)(\/|$)/;

/** The modules whose file in `dist` includes the packages that they import. Each must import nothing else. */
const INLINING_MODULES = [
  // These packages are slow to load.
  'bench/compare/json-schema.ts',
  'src/api/typebox.ts',
  'src/common/inputs/text.ts',
  'src/common/x509/libraries.ts',
  // Browsers load `zkraft/verifier` and `zkraft/client` from `dist/src`.
  'src/common/core/keccak.ts',
];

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

/**
 * What an installed bundle does inside an application's bundle. The drop-in must work wherever snarkjs does. It warns only
 * when it is called, because a server that renders a page also imports the code that proves in the browser.
 */
const IF_BUNDLED = {
  snarkjs: `let hasWarned = false;
  const withWarning = (run) => (...args) => {
    if (!hasWarned) process.emitWarning(message + ' Until then, the slower original snarkjs runs.', { code: 'ZKRAFT_BUNDLED' });
    hasWarned = true;
    return run(...args);
  };
  const mapValues = (object, change) => Object.fromEntries(Object.entries(object).map(([key, value]) => [key, change(value)]));
  module.exports = mapValues(require('snarkjs'), (functions) => mapValues(functions, withWarning));
  return;`,
  others: "throw Object.assign(new Error(message), { name: 'ZkraftError', code: 'backend_unavailable' });",
};

/** Shortens the code that a process or thread parses at its start. Names remain, for stack traces. */
const COMPACT = { minifyWhitespace: true, minifySyntax: true, lineLimit: 200 };

/** The function that `preserveModuleUrls` needs in a bundle. */
const URL_OF = "const __urlOf = (path) => new URL(path, require('node:url').pathToFileURL(__filename)).href;";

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
const crypto = require('node:crypto');
const { URL } = require('node:url');
// On Node 20, the sandbox of a test runner can lack these symbols, which \`using\` needs.
const __dispose = Symbol.dispose ?? Symbol.for('nodejs.dispose');
const __asyncDispose = Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose');
${URL_OF}`;

/**
 * Returns a plugin that gives each bundled module the `import.meta.url` of its compiled file in `dist/src`, so that
 * relative URLs refer to the same files with and without bundling.
 */
function preserveModuleUrls(outdir) {
  function load({ path }) {
    const source = readFileSync(path, 'utf8');
    if (!source.includes('import.meta.url')) return undefined;
    // The code keeps its lines and columns, so that the module's source map remains valid.
    const code = source.replaceAll('import.meta.url', '__urlOfModule()');
    const url = `__urlOf(${JSON.stringify(relative(outdir, path))})`;
    return { contents: `${code}\nfunction __urlOfModule() { return ${url}; }` };
  }
  return { name: 'preserve-module-urls', setup: (plugin) => plugin.onLoad({ filter: /\.js$/ }, load) };
}

/** A plugin that leaves every package external, except `INCLUDED_PACKAGES` and what they import. */
const externalPackages = {
  name: 'external-packages',
  setup: (plugin) =>
    plugin.onResolve({ filter: /^[^./]/ }, ({ path, importer, kind }) => {
      // A bundle loads only those of Node's modules that its code uses.
      if (path.startsWith('node:')) return { external: true, sideEffects: false };
      const isIncluded =
        INCLUDED_PACKAGES.test(path) ||
        relative(plugin.initialOptions.absWorkingDir, importer).includes('node_modules');
      return isIncluded || kind === 'entry-point' ? undefined : { external: true };
    }),
};

/** Returns the licence notices of the packages to which the files in `paths` belong. */
export function licenceNotices(root, paths) {
  const directories = new Set(paths.flatMap((path) => /^.*node_modules\/(@[^/]+\/)?[^/]+/.exec(path)?.[0] ?? []));
  const notices = [...directories].sort().map((directory) => {
    const read = (file) => readFileSync(join(root, directory, file), 'utf8').trim();
    const { name, version, license } = JSON.parse(read('package.json'));
    const files = readdirSync(join(root, directory)).filter((file) => /^(licen[cs]e|notice)/i.test(file));
    return [`${name} ${version} (${license})`, ...files.map(read)].join('\n\n');
  });
  return ['This code includes the following packages.', ...notices].join(`\n\n${'-'.repeat(80)}\n`);
}

/** Runs esbuild, and returns the files on which its output depends and those that it has written, relative to `root`. */
async function build(root, options) {
  const esbuild = await import('esbuild');
  const common = { absWorkingDir: root, bundle: true, metafile: true, sourcemap: true, sourcesContent: false };
  const { metafile } = await esbuild.build({ ...common, ...options });
  // esbuild also reads the dynamic imports of unused code, which cannot affect the output. A static import can.
  const inputs = new Set(
    Object.values(metafile.outputs).flatMap((file) => Object.keys(file.inputs).concat(file.entryPoint ?? [])),
  );
  for (const input of inputs) {
    for (const { path, kind, external } of metafile.inputs[input].imports) {
      if (!external && kind !== 'dynamic-import') inputs.add(path);
    }
  }
  return { inputs: [...inputs], outputs: Object.keys(metafile.outputs) };
}

/**
 * Writes the CLI with all its commands and services. Each dynamic import starts a chunk, so that a command parses only
 * the code that it needs. esbuild can split only ES modules, so a second pass converts the chunks to CommonJS, which Node
 * loads faster.
 */
async function bundleCli(root) {
  const { transform } = await import('esbuild');
  const outdir = join(root, 'dist/bundles/cli');
  const forNode = { platform: 'node', target: 'node20.19' };
  const { inputs, outputs: chunks } = await build(root, {
    ...forNode,
    entryPoints: ['dist/src/cli/program.js'],
    outdir,
    outExtension: { '.js': '.cjs' },
    format: 'esm',
    splitting: true,
    packages: 'external',
    alias: { 'lru-cache': fileURLToPath(import.meta.resolve('lru-cache')) },
    footer: { js: '/*! May include lru-cache, which is licensed under https://blueoakcouncil.org/license/1.0.0 */' },
    sourcemap: 'inline',
    plugins: [preserveModuleUrls(outdir)],
  });
  async function convert(path) {
    // Imports of packages and of users' files remain, because those can be ES modules. The columns do not change.
    const source = readFileSync(path, 'utf8')
      .replaceAll(/\bimport(?=\("\.\/[\w-]+\.cjs"\))/g, '__load')
      // esbuild would export each name through two getters, although no module reassigns a name that it exports.
      .replace(
        /^export (\{[^}]*\});$/m,
        (_, names) => `module.exports = ${names.replaceAll(/(\S+) as (\w+)/g, '$2: $1')};`,
      );
    const { code, map } = await transform(source, {
      ...forNode,
      ...COMPACT,
      format: 'cjs',
      // With this extension, a default import has the same meaning as in Node.
      sourcefile: 'chunk.mjs',
      sourcemap: true,
      sourcesContent: false,
      logOverride: { 'empty-import-meta': 'error' },
      banner: `'use strict';\n${URL_OF}\nconst __load = async (path) => require(path);`,
    });
    writeFileSync(path, `${code}//# sourceMappingURL=${basename(path)}.map\n`);
    writeFileSync(`${path}.map`, map);
  }
  await Promise.all(chunks.map((chunk) => convert(join(root, chunk))));
  return { inputs, outputs: chunks.flatMap((chunk) => [chunk, `${chunk}.map`]) };
}

/** Writes the files that the gateway serves at `/assets`. */
async function bundleWeb(root) {
  const outdir = 'dist/bundles/web';
  const { inputs, outputs } = await build(root, {
    entryPoints: [
      { in: 'src/console/main.tsx', out: 'console' },
      { in: 'src/console/console.css', out: 'console' },
    ],
    outdir,
    alias: { 'csv-parse/sync': 'csv-parse/browser/esm/sync' },
    splitting: true,
    minify: true,
    format: 'esm',
    target: 'es2023',
    legalComments: 'none',
    banner: { js: '/*! Third-party licences: licences.txt */' },
  });
  function write(name, contents) {
    writeFileSync(join(root, outdir, name), contents);
    outputs.push(`${outdir}/${name}`);
  }
  for (const [name, path] of Object.entries(WEB_COPIES)) {
    const bytes = readFileSync(join(root, path));
    // The source map of Swagger UI's style sheet is not copied.
    write(name, name.endsWith('.css') ? String(bytes).replace(/\/\*# sourceMappingURL=.*/, '') : bytes);
    inputs.push(path);
  }
  write('licences.txt', `${licenceNotices(root, inputs)}\n`);
  return { inputs: [...inputs, 'src/console/tsconfig.json'], outputs };
}

/** Writes the timing page, without the libraries that it compares. */
async function bundleTiming(root) {
  const directory = 'bench/browser/page';
  const names = ['index.html', 'page.css', 'page.ts', 'frame.html', 'frame.ts', 'measure.ts', 'gpu-worker.ts'];
  const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
  const { inputs, outputs } = await build(root, {
    entryPoints: names.map((name) => `${directory}/${name}`),
    outdir: 'dist/bundles/timing',
    loader: { '.html': 'copy' },
    define: { ZKRAFT_VERSION: JSON.stringify(version) },
    format: 'esm',
    target: 'es2023',
    minify: true,
    sourcemap: false,
  });
  return { inputs: [...inputs, `${directory}/tsconfig.json`], outputs };
}

/** Like `build`, and appends the licence notices of the packages that `outfile` includes. */
async function buildWithNotices(root, options) {
  const { outfile } = options;
  const result = await build(root, options);
  if (!result.inputs.some((path) => path.includes('node_modules/'))) return result;
  // A bundle that includes the module keeps a comment of this form.
  const notices = `/*! ${licenceNotices(root, result.inputs).replaceAll('*/', '* /')}\n*/\n`;
  const code = readFileSync(join(root, outfile), 'utf8');
  writeFileSync(
    join(root, outfile),
    code.replace(/^\/\/# sourceMappingURL=/m, (comment) => notices + comment),
  );
  return result;
}

/** Replaces a compiled module with one that includes its packages. */
const inlinePackages = (root, module) =>
  buildWithNotices(root, { entryPoints: [module], outfile: `dist/${module.replace(/\.ts$/, '.js')}`, format: 'esm' });

/** Writes the verifier for edge runtimes, and the kernel module that it imports. */
async function bundleEdge(root) {
  const { inputs, outputs } = await build(root, {
    entryPoints: ['dist/src/prover/verifier/edge.js'],
    outfile: 'dist/bundles/verifier-edge.mjs',
    format: 'esm',
    external: ['*.wasm?module'],
  });
  const [converter, kernel] = ['unshared.js', 'binaries/int2.wasm'].map((path) => `dist/src/prover/kernels/${path}`);
  const unshared = 'dist/bundles/int2-unshared.wasm';
  const { withoutSharing } = await import(pathToFileURL(join(root, converter)));
  writeFileSync(join(root, unshared), withoutSharing(readFileSync(join(root, kernel))));
  return { inputs: [...inputs, converter, kernel], outputs: [...outputs, unshared] };
}

/**
 * Writes `zkraft/prover/browser` and the drop-in for browsers. Both contain the kernels and the script of their workers,
 * which is also written as a file.
 */
async function bundleBrowserProver(root) {
  const outdir = 'dist/bundles/browser';
  const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
  const results = [];
  async function write(name, entry, { constants, ...options }) {
    const values = Object.entries({ ZKRAFT_VERSION: version, ...constants });
    const result = await build(root, {
      entryPoints: [entry],
      outfile: `${outdir}/${name}`,
      minify: true,
      sourcemap: false,
      target: 'es2023',
      define: Object.fromEntries(values.map(([constant, value]) => [constant, JSON.stringify(value)])),
      legalComments: 'none',
      banner: { js: `/*! zkraft ${version} (MIT). Includes @noble/hashes (MIT, Copyright (c) 2022 Paul Miller). */` },
      ...options,
    });
    results.push(result);
  }
  // A script without imports works as a classic worker, and as an asset that a bundler copies.
  await write('prover-worker.js', 'src/prover/browser/worker.ts', { format: 'iife' });

  const packer = 'dist/src/prover/browser/packed-kernel.js';
  const { packKernel } = await import(pathToFileURL(join(root, packer)));
  const [fma2, int2] = ['fma2', 'int2'].map((tier) => `src/prover/kernels/binaries/${tier}.wasm`);
  const embed = (path) => deflateSync(packKernel(readFileSync(join(root, path))), { level: 9 }).toString('base64');
  const constants = {
    ZKRAFT_FMA2: embed(fma2),
    ZKRAFT_INT2: embed(int2),
    ZKRAFT_WORKER_SCRIPT: readFileSync(join(root, outdir, 'prover-worker.js'), 'utf8'),
  };
  await write('prover.js', 'src/prover/browser/index.ts', { format: 'esm', constants });
  // `@zkraft/snarkjs` has its own version of import-original.js.
  await write('import-original.js', 'src/prover/drop-in/import-original.ts', {
    format: 'esm',
    external: ['snarkjs'],
    banner: {},
  });
  await write('snarkjs.js', 'src/prover/drop-in/browser.ts', {
    format: 'esm',
    constants,
    plugins: [separateImportOriginal],
  });
  // `pathFromBlocks`, for a page without a bundler.
  await write('paths.js', 'src/client/tree-blocks/find-path.ts', { format: 'esm' });
  return {
    inputs: [packer, fma2, int2, ...results.flatMap(({ inputs }) => inputs)],
    outputs: results.flatMap(({ outputs }) => outputs),
  };
}

const separateImportOriginal = {
  name: 'separate-import-original',
  setup: (plugin) =>
    plugin.onResolve({ filter: /\/import-original\.ts$/ }, () => ({ path: './import-original.js', external: true })),
};

/**
 * Brings `dist/bundles` up to date. `step(name, run)` calls `run` unless the `inputs` that it last returned are
 * unchanged, and its `outputs` exist. The build deletes the files that no step lists as outputs.
 */
export async function bundle(root, step) {
  for (const module of INLINING_MODULES) await step(module, () => inlinePackages(root, module));
  await step('timing', () => bundleTiming(root));
  const outdir = join(root, 'dist/bundles');
  // TypeScript takes the module format of a declaration file from the nearest package.json. `prologue` needs it too.
  await step('types-manifest', () => {
    mkdirSync(join(outdir, 'types'), { recursive: true });
    writeFileSync(join(outdir, 'types/package.json'), '{ "type": "commonjs" }\n');
    return { inputs: [], outputs: ['dist/bundles/types/package.json'] };
  });
  const forNode = (name, entry, options) =>
    step(name, () =>
      buildWithNotices(root, {
        entryPoints: [`dist/${entry}`],
        outfile: `dist/bundles/${name}.cjs`,
        format: 'cjs',
        platform: 'node',
        target: 'node20.19',
        plugins: [externalPackages],
        logOverride: { 'empty-import-meta': 'error' },
        ...options,
      }),
    );
  for (const [name, entry] of Object.entries(INSTALLED_BUNDLES)) {
    await forNode(name, entry, {
      // publint would take the shortened test helpers for an ES module.
      ...(name !== 'testing' && COMPACT),
      banner: { js: prologue(name) },
      define: { 'Symbol.dispose': '__dispose', 'Symbol.asyncDispose': '__asyncDispose' },
      plugins: [externalPackages, preserveModuleUrls(outdir)],
    });
  }
  for (const [name, entry] of Object.entries(PORTABLE_BUNDLES)) {
    // The embedded verifier never evaluates the default kernel URLs, which are the only use of import.meta.url.
    await forNode(name, entry, { loader: { '.wasm': 'binary' }, define: { 'import.meta.url': 'undefined' } });
  }
  await forNode('code-cache', 'src/cli/code-cache.js', {
    banner: { js: URL_OF },
    plugins: [preserveModuleUrls(outdir)],
  });
  await step('cli', () => bundleCli(root));
  await step('verifier-edge', () => bundleEdge(root));
  await step('browser-prover', () => bundleBrowserProver(root));
  await step('web', () => bundleWeb(root));
}
