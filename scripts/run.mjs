/**
 * Entry point of the npm scripts: `node scripts/run.mjs [SCRIPT.ts [ARGUMENT...]]`.
 *
 * Installs the dependencies and builds `dist/` if they are out of date, then runs the compiled script in this process.
 * run.mjs must work in a fresh clone, so it imports no packages.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, lstatSync, readFileSync, realpathSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { build, digestFiles, ROOT } from './build.mjs';

const MODULES = join(ROOT, 'node_modules');
const STAMP = join(MODULES, '.zkraft-install');

function fail(message) {
  console.error(message);
  process.exit(1);
}

/** Records that node_modules matches the lock file. */
function recordInstallation() {
  writeFileSync(STAMP, digestFiles(['package-lock.json']));
}

function install() {
  if (existsSync(STAMP) && readFileSync(STAMP, 'utf8') === digestFiles(['package-lock.json'])) return;
  // Stop if node_modules is a symbolic link: npm ci would empty the link's target, which other checkouts may be using.
  if (lstatSync(MODULES, { throwIfNoEntry: false })?.isSymbolicLink()) {
    fail(
      'node_modules is a symbolic link to an outdated installation. Remove the link, or update the dependencies of the checkout that it points to.',
    );
  }
  console.error('Installing dependencies...');
  const args = ['ci', '--no-audit', '--no-fund', '--loglevel=error', '--ignore-scripts', '--prefer-offline'];
  // An npm command that runs the prepare script passes on its flags, such as `--dry-run`, through the environment.
  args.push('--dry-run=false', '--global=false', '--include=dev');
  // Redirect npm's output to standard error, so that standard output contains only the output of the script.
  const { status, error } = spawnSync('npm', args, { cwd: ROOT, stdio: ['ignore', 2, 2] });
  if (status !== 0) fail(`npm ci failed: ${error?.message ?? `exit code ${status}`}`);
  recordInstallation();
}

/**
 * Exits the process unless npm runs the prepare script in order to pack or link zkraft. npm also runs that script after
 * it has installed a clone's own dependencies. See "Installing from git" in docs/design/build.md.
 */
function exitUnlessPackaging() {
  const { env } = process;
  const isGlobal = env.npm_config_global === 'true' || env.npm_config_location === 'global';
  // npm sets this variable for the `npm install` that it runs in its temporary clone of a git dependency.
  const isTemporaryClone = env._PACOTE_NO_PREPARE_ !== undefined;
  if (isGlobal && isTemporaryClone) {
    fail(
      'npm would link the global package to a temporary clone, and then delete that clone. Run "npm pack" with the same git URL, and install the tarball globally.',
    );
  }
  const isOwnProject = !isGlobal && realpathSync(env.npm_config_local_prefix ?? ROOT) === ROOT;
  if (!isOwnProject || ['pack', 'publish', 'link'].includes(env.npm_command)) return;
  if (isTemporaryClone) recordInstallation();
  process.exit(0);
}

if (process.env.npm_lifecycle_event === 'prepare') exitUnlessPackaging();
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
