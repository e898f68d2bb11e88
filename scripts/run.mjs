/**
 * Entry point of the npm scripts: `node scripts/run.mjs [SCRIPT.ts [ARGUMENT...]]`.
 *
 * Installs the dependencies and builds `dist/` if they are out of date, then runs the compiled script in this process.
 * run.mjs must work in a fresh clone, so it imports no packages.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, lstatSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { build, digestFiles, ROOT } from './build.mjs';

function fail(message) {
  console.error(message);
  process.exit(1);
}

function install() {
  const modules = join(ROOT, 'node_modules');
  const stamp = join(modules, '.zkraft-install');
  const digest = digestFiles(['package-lock.json']);
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === digest) return;
  // Stop if node_modules is a symbolic link: npm ci would empty the link's target, which other checkouts may be using.
  if (lstatSync(modules, { throwIfNoEntry: false })?.isSymbolicLink()) {
    fail(
      'node_modules is a symbolic link to an outdated installation. Remove the link, or update the dependencies of the checkout that it points to.',
    );
  }
  console.error('Installing dependencies...');
  const args = ['ci', '--no-audit', '--no-fund', '--loglevel=error', '--ignore-scripts', '--prefer-offline'];
  // `npm pack --dry-run` passes its flag to the prepack script through the environment, but the build needs real files.
  args.push('--dry-run=false');
  // Redirect npm's output to standard error, so that standard output contains only the output of the script.
  const { status, error } = spawnSync('npm', args, { cwd: ROOT, stdio: ['ignore', 2, 2] });
  if (status !== 0) fail(`npm ci failed: ${error?.message ?? `exit code ${status}`}`);
  writeFileSync(stamp, digest);
}

const [major, minor] = process.versions.node.split('.').map(Number);
if (major < 20 || (major === 20 && minor < 19)) fail(`zkraft requires Node 20.19 or later; found ${process.version}.`);
if (process.platform === 'win32') fail('On Windows, clone and build zkraft in WSL.');
install();
await build({ retryAddon: process.argv[2] === undefined });
if (process.argv[2] !== undefined) {
  const script = join(ROOT, 'dist', process.argv[2].replace(/\.ts$/, '.js'));
  process.argv.splice(1, 2, script);
  await import(pathToFileURL(script).href);
}
