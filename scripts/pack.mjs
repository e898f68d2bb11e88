/**
 * Writes the tarballs of `@zkraft/client`, `@zkraft/prover` and `@zkraft/snarkjs` to a directory:
 * `node scripts/pack.mjs [DIRECTORY]`.
 * Each package is a subset of an up-to-date `dist/`, plus its files in `packages/`. See docs/design/build.md.
 */
import { execFileSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, relative, resolve } from 'node:path';
import { build, transformSync } from 'esbuild';
import { ADDON, ROOT } from './build.mjs';
import { licenceNotices } from './bundle.mjs';

const readManifest = (directory) => JSON.parse(readFileSync(join(ROOT, directory, 'package.json'), 'utf8'));
const zkraft = readManifest('.');
const dependencies = (...names) => Object.fromEntries(names.map((name) => [name, zkraft.dependencies[name]]));

/** The name of the original snarkjs in `@zkraft/snarkjs`, which an override of `snarkjs` would otherwise replace too. */
const SNARKJS_ALIAS = 'snarkjs-original';

const KERNELS = 'dist/src/prover/kernels/binaries';

// Deno resolves package.json from the location of package.js only if that directory exists.
const PROVER_MODULES = [
  'dist/bundles/browser/prover-worker.js',
  'dist/bundles/proving-thread.cjs',
  'dist/bundles/setup-thread.cjs',
  'dist/src/common/node/package.js',
];

/** If the addon is absent, the build has said why. */
const ADDON_COPY = existsSync(join(ROOT, ADDON)) ? { [ADDON]: ADDON } : {};

/**
 * - `subpaths` maps each export to the export of zkraft that it equals, or to its own conditions.
 * - `modules` lists the modules that no export imports.
 * - `vendored` lists packages of which only the needed code is included.
 * - `omitsComments` saves space in the modules that only the package's own threads and processes load.
 * - `copies` maps paths in the package to paths in the repository.
 */
const PACKAGES = {
  client: {
    subpaths: {
      '.': './client',
      './node': './client/node',
      './verifier': './verifier',
      './kernels/*.wasm': './kernels/*.wasm',
    },
    copies: { 'dist/bundles/int2-unshared.wasm': 'dist/bundles/int2-unshared.wasm' },
    vendored: ['@noble/hashes/sha2', '@noble/hashes/sha3', 'csv-parse/sync', 'micro-eth-signer/abi.js'],
    manifest: {
      description: 'The client SDK of the zkraft proving network, and a Groth16 verifier for Node.js and browsers.',
      dependencies: dependencies('eventsource-parser'),
    },
  },
  prover: {
    subpaths: {
      '.': { types: './dist/bundles/types/prover/standalone.d.ts', default: './dist/bundles/prover-standalone.cjs' },
      './browser': './prover/browser',
    },
    modules: [
      ...PROVER_MODULES,
      'dist/bundles/browser/paths.js',
      'dist/src/prover/backends/webgpu/host/gpu-process.js',
      'dist/src/prover/threads/child-entry.js',
      'dist/src/prover/trees/tree-thread.js',
    ],
    omitsComments: true,
    copies: ADDON_COPY,
    manifest: {
      description: 'A Groth16 prover and verifier for circom circuits, with Merkle trees and trusted setup ceremonies.',
      dependencies: dependencies('piscina'),
      peerDependencies: { webgpu: zkraft.peerDependencies.webgpu },
      peerDependenciesMeta: { webgpu: { optional: true } },
    },
  },
  snarkjs: {
    subpaths: { '.': './snarkjs' },
    // Libraries locate the templates relative to the main file, which must therefore be where snarkjs has it.
    main: './build/main.cjs',
    modules: [...PROVER_MODULES, 'dist/bundles/snarkjs-command.cjs'],
    copies: {
      ...ADDON_COPY,
      ...Object.fromEntries(
        ['COPYING', 'templates', 'build/snarkjs.min.js'].map((path) => [path, `node_modules/snarkjs/${path}`]),
      ),
    },
    manifest: {
      description: 'A replacement for snarkjs with a faster Groth16 prover. Forwards everything else to snarkjs.',
      license: 'MIT AND GPL-3.0',
      bin: { snarkjs: 'build/cli.cjs' },
      dependencies: { ...dependencies('piscina'), [SNARKJS_ALIAS]: `npm:snarkjs@${zkraft.dependencies.snarkjs}` },
      bundleDependencies: [SNARKJS_ALIAS],
      // See `writeOriginalForVite`. webpack defines the same constants as Vite, but its chunks load in more places.
      imports: {
        '#original': {
          webpack: './dist/bundles/browser/original-chunk.js',
          default: './dist/bundles/browser/original-asset.js',
        },
      },
    },
  },
};

const RELATIVE_IMPORT = /\b(?:from|import) ?\(?['"](\.[^'"?]+)['"]/g;
const SNARKJS_SPECIFIER = /(?<=\b(?:from |(?:import|require|resolve)\())['"]snarkjs['"]/g;

/**
 * Matches the modules that only the package's own threads and processes load. The other modules keep their comments,
 * because an application's bundler reads them and obeys comments such as `@__PURE__`.
 */
const THREAD_MODULE = /^dist\/(src\/.*\.js|bundles\/\w+-thread\.cjs)$/;

/**
 * Removes all comments except licence notices. esbuild does so only when it minifies, which also puts the code on one
 * line. A second pass therefore breaks it into lines again, so that stack traces stay readable.
 */
const withoutComments = (text) => transformSync(transformSync(text, { minifyWhitespace: true }).code).code;

const targetsOf = (entry) => (typeof entry === 'string' ? [entry] : Object.values(entry).flatMap(targetsOf));

/**
 * Copies the modules or declarations in `paths`, and all that they import, to `stage`. `redirects` maps the specifier of
 * a package to the file in `stage` that replaces it.
 */
function copyModules(paths, stage, { redirects, hasSnarkjs, omitsComments }) {
  const found = new Set(paths.map((path) => join(path)));
  for (const path of found) {
    let text = readFileSync(join(ROOT, path), 'utf8').replace(/^\/\/# sourceMappingURL=.*/m, '');
    for (const [, specifier] of text.matchAll(RELATIVE_IMPORT)) {
      found.add(join(dirname(path), path.endsWith('.d.ts') ? specifier.replace(/\.[jt]s$/, '.d.ts') : specifier));
    }
    for (const [specifier, target] of Object.entries(redirects)) {
      text = text.replace(
        new RegExp(`(?<=\\(|from )['"]${specifier}['"]`, 'g'),
        `'${relative(dirname(path), target)}'`,
      );
    }
    // src/common/node/package.ts resolves this specifier from its own location, also when it is in a bundle.
    text = text.replaceAll('zkraft/package.json', '../../../../package.json');
    if (hasSnarkjs) text = text.replace(SNARKJS_SPECIFIER, `'${SNARKJS_ALIAS}'`);
    if (omitsComments && THREAD_MODULE.test(path)) text = withoutComments(text);
    mkdirSync(join(stage, dirname(path)), { recursive: true });
    writeFileSync(join(stage, path), text);
  }
}

/**
 * Copies an installed package and its dependencies to `stage`, without their tests. A dependency of snarkjs publishes
 * 36 MB of test data, which is more than all the code together.
 */
function copyInstalled(name, stage) {
  const found = new Set([`node_modules/${name}`]);
  for (const path of found) {
    const filter = (file) => !['node_modules', 'test'].includes(relative(join(ROOT, path), file));
    cpSync(join(ROOT, path), join(stage, path), { recursive: true, filter });
    // npm does not add a missing optional dependency to a bundle, and `npm ci` then rejects the application's lock file.
    const { dependencies: required, optionalDependencies } = readManifest(path);
    for (const dependency of Object.keys({ ...required, ...optionalDependencies })) {
      let parent = path;
      while (parent !== '.' && !existsSync(join(ROOT, parent, 'node_modules', dependency))) parent = dirname(parent);
      found.add(join(parent, 'node_modules', dependency));
    }
  }
}

/**
 * Vite 7 cannot build a worker that has a dynamic import of a module. In its builds, the drop-in therefore imports the
 * original by URL, from an asset. The asset is snarkjs's own bundle, so only the package with its licence has it.
 */
function writeOriginalForVite(stage) {
  const write = (name, text) => writeFileSync(join(stage, 'dist/bundles/browser', name), text);
  const bundle = readFileSync(join(stage, 'node_modules', SNARKJS_ALIAS, 'build/snarkjs.min.js'), 'utf8');
  write('snarkjs-original.js', `/*! snarkjs (GPL-3.0) */\n${bundle}\nexport default snarkjs;\n`);
  write('import-original.js', "export * from '#original';\n");
  write('original-chunk.js', `export const importOriginal = () => import('${SNARKJS_ALIAS}');\n`);
  write(
    'original-asset.js',
    `const locate = () => new URL('./snarkjs-original.js', import.meta.url);

function assetUrl() {
  try {
    return locate();
  } catch {
    // An inline worker or a UMD library has no usable base, and only that expression knows the asset's path.
    const Standard = URL;
    globalThis.URL = function (path) {
      return new Standard(path, location.origin);
    };
    try {
      return locate();
    } finally {
      globalThis.URL = Standard;
    }
  }
}

export async function importOriginal() {
  // A build of Vite replaces this condition with a constant, and then removes the other import.
  if (import.meta.env?.SSR === false && !import.meta.hot) {
    return (await import(/* @vite-ignore */ /* webpackIgnore: true */ assetUrl().href)).default;
  }
  return await import('${SNARKJS_ALIAS}');
}
`,
  );
}

/** Corrects the templates of Solidity verifiers, which some libraries render without calling snarkjs. */
async function correctTemplates(directory) {
  const { withExternalVerify } = await import('../dist/src/common/core/solidity.js');
  const notice = '<%# Modified by zkraft in January 2027: verifyProof is external. -%>\n';
  for (const name of readdirSync(directory)) {
    const path = join(directory, name);
    writeFileSync(path, notice + withExternalVerify(readFileSync(path, 'utf8')));
  }
}

async function assemble(name, stage) {
  const { subpaths, main, modules = [], vendored = [], omitsComments, copies, manifest } = PACKAGES[name];
  const exports = Object.fromEntries(
    Object.entries(subpaths).map(([subpath, of]) => [subpath, of.types ? of : zkraft.exports[of]]),
  );
  const redirects = {};
  const included = [];
  for (const specifier of vendored) {
    redirects[specifier] = `dist/vendor/${specifier.replace(/\W/g, '-')}.js`;
    const { metafile } = await build({
      absWorkingDir: ROOT,
      entryPoints: [specifier],
      outfile: join(stage, redirects[specifier]),
      bundle: true,
      format: 'esm',
      // Browsers load the hashes too, and their build for Node.js imports node:crypto.
      platform: specifier.startsWith('@noble/') ? 'browser' : 'node',
      metafile: true,
    });
    included.push(...Object.keys(metafile.inputs));
  }
  if (included.length > 0) writeFileSync(join(stage, 'licences.txt'), `${licenceNotices(ROOT, included)}\n`);
  const hasSnarkjs = SNARKJS_ALIAS in manifest.dependencies;
  const entries = [...targetsOf(exports).filter((path) => !path.includes('*')), ...modules];
  copyModules(entries, stage, { redirects, hasSnarkjs, omitsComments });
  if (hasSnarkjs) {
    copyInstalled('snarkjs', stage);
    renameSync(join(stage, 'node_modules/snarkjs'), join(stage, 'node_modules', SNARKJS_ALIAS));
    writeOriginalForVite(stage);
  }
  const binaries = ['fma2.wasm', 'int2.wasm'].map((file) => `${KERNELS}/${file}`);
  for (const path of ['LICENSE', 'dist/bundles/types/package.json', ...binaries]) {
    cpSync(join(ROOT, path), join(stage, path));
  }
  for (const [path, source] of Object.entries({ ...copies, '.': `packages/${name}` })) {
    cpSync(join(ROOT, source), join(stage, path), { recursive: true });
  }
  if (hasSnarkjs) await correctTemplates(join(stage, 'templates'));

  // `main`, `types` and `typesVersions` are for tools that ignore `exports`.
  const legacyTypes = Object.entries(subpaths).map(([path, of]) => [
    path.slice(2),
    of.types ? [of.types] : zkraft.typesVersions['*'][of.slice(2)],
  ]);
  const {
    '': [types],
    ...subpathTypes
  } = Object.fromEntries(legacyTypes);
  const bundle = targetsOf(exports['.']).find((path) => path.endsWith('.cjs'));
  const { version, keywords, license, repository, type, sideEffects, engines } = zkraft;
  const contents = {
    ...{ name: `@zkraft/${name}`, version, keywords, license, type, sideEffects, engines, main: bundle, types },
    repository,
    exports: { ...exports, './package.json': './package.json' },
    typesVersions: { '*': subpathTypes },
    ...manifest,
  };
  writeFileSync(join(stage, 'package.json'), JSON.stringify(contents, null, 2).replaceAll(bundle, main ?? bundle));
}

const destination = resolve(process.argv[2] ?? '.');
const staging = mkdtempSync(join(tmpdir(), 'zkraft-packages-'));
try {
  const names = Object.keys(PACKAGES);
  for (const name of names) await assemble(name, join(staging, name));
  mkdirSync(destination, { recursive: true });
  const args = ['pack', '--silent', ...names.map((name) => join(staging, name))];
  execFileSync('npm', args, { cwd: destination, stdio: 'inherit' });
} finally {
  rmSync(staging, { recursive: true, force: true });
}
