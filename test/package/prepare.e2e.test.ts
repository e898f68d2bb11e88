/** Runs npm on a repository that has zkraft's scripts, no dependencies, and a stand-in for the build. */
import assert from 'node:assert/strict';
import { type SpawnSyncReturns, spawnSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const OUTPUT = 'dist/bundles/types/package.json';

const root = temporaryDirectory('prepare');
const clone = join(root, 'clone');
const url = `git+file://${clone}`;
const log = join(root, 'log');
const env = { PATH: process.env.PATH, HOME: root, npm_config_offline: 'true', npm_config_allow_git: 'root' };

const run = (cwd: string, command: string): SpawnSyncReturns<string> =>
  spawnSync('sh', ['-ec', command], { cwd, env, encoding: 'utf8' });

function succeed(cwd: string, command: string): string {
  const { status, stdout, stderr } = run(cwd, command);
  assert.equal(status, 0, stderr);
  return stdout;
}

function newProject(): string {
  const project = temporaryDirectory('project');
  writeFileSync(join(project, 'package.json'), '{}');
  mkdirSync(join(project, 'lib'));
  return project;
}

for (const path of ['scripts/run.mjs', 'scripts/run-npm-without-ignore-scripts', '.gitignore']) {
  cpSync(join(PACKAGE_ROOT, path), join(clone, path), { recursive: true, verbatimSymlinks: true });
}
const { name, version, files, scripts } = JSON.parse(readFileSync(join(PACKAGE_ROOT, 'package.json'), 'utf8'));
// npm creates node_modules only if there is a dependency.
const devDependencies = { tool: 'file:tool' };
mkdirSync(join(clone, 'tool'));
writeFileSync(join(clone, 'tool/package.json'), '{ "name": "tool", "version": "1.0.0" }');
writeFileSync(join(clone, 'package.json'), JSON.stringify({ name, version, files, scripts, devDependencies }));
writeFileSync(
  join(clone, 'scripts/build.mjs'),
  `import { appendFileSync, cpSync } from 'node:fs';
  export const ROOT = process.cwd();
  export const digestFiles = () => 'digest';
  console.error = ((print) => (line) => { appendFileSync('${log}', line + '\\n'); print(line); })(console.error);
  export function build() {
    console.error('Building...');
    cpSync('node_modules/tool/package.json', '${OUTPUT}');
  }`,
);
succeed(
  clone,
  `npm install --package-lock-only --ignore-scripts
  git init && git add . && git -c user.name=test -c user.email=test@example.com commit --message=test`,
);

beforeEach(() => writeFileSync(log, ''));

it('an installation from git builds once, with the dependencies that npm has installed', () => {
  const project = newProject();
  succeed(project, `npm install ${url}`);
  assert.ok(existsSync(join(project, 'node_modules/zkraft', OUTPUT)));
  assert.equal(readFileSync(log, 'utf8'), 'Building...\n');
});

// The version of npm decides whether these can work.
for (const [flags, modules, remedy] of [
  ['--ignore-scripts', 'node_modules', /run-npm-without-ignore-scripts/],
  ['--global --prefix .', 'lib/node_modules', /install the tarball globally/],
] as const) {
  it(`an installation from git with ${flags} has the code, or fails with a remedy`, () => {
    const project = newProject();
    const { status, stderr } = run(project, `npm install ${flags} ${url}`);
    assert.equal(existsSync(join(project, modules, 'zkraft', OUTPUT)), status === 0, stderr);
    if (status !== 0) assert.match(stderr, remedy);
  });
}

it('npm ci and npm install in a clone do not build, and npm pack builds once', () => {
  succeed(clone, 'npm ci && npm install');
  assert.equal(readFileSync(log, 'utf8'), '');
  assert.ok(succeed(clone, 'tar -tf "$(npm pack --silent)"').includes(`package/${OUTPUT}\n`));
  assert.equal(readFileSync(log, 'utf8').match(/Building/g)?.length, 1);
});
