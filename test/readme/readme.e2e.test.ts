import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { type DevProcess, startDev } from '../support/cli.ts';
import { FULL_SIZE, scaled } from '../support/scale.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

interface Block {
  readonly language: string;
  readonly code: string;
}

function blocksOf(path: string): Block[] {
  return [...readFileSync(join(PACKAGE_ROOT, path), 'utf8').matchAll(/^```(\w*)\n([\s\S]*?)^```$/gm)].map((match) => ({
    language: match[1] as string,
    code: match[2] as string,
  }));
}

/** Returns the commands of a shell block, with continuation lines joined and comments removed. */
const commandsOf = (code: string): string[] =>
  code
    .replaceAll(/\\\n\s*/g, '')
    .split('\n')
    .map((line) => line.trim())
    .filter((line) => line !== '' && !line.startsWith('#'));

const readme = blocksOf('README.md');
const dataDir = temporaryDirectory('readme');
/** README commands that this test does not run. The test checks only that package.json defines their scripts. */
const TOP_LEVEL = ['npm run demo', 'npm test', 'npm start'];
/** README commands that are left to the cluster tests, because `cluster up` runs until it is stopped. */
const CLUSTER = /^npm run -s zkraft -- (cluster up|admin workers invite|worker --join-file)\b/;
const COMMAND_MS = 240_000;

describe('the README', () => {
  let network: DevProcess;
  let taskId = '';
  const shell = (command: string): { code: number | null; out: string } => {
    const localized = command
      .replaceAll('http://127.0.0.1:8080', network.gatewayUrl)
      .replaceAll('./report.html', join(dataDir, 'report.html'))
      .replaceAll('./proofs', join(dataDir, 'proofs'))
      .replaceAll('./proof', join(dataDir, 'proof'));
    const short = localized.startsWith('npm run bench')
      ? `${localized.replace('--depth 20', '--depth 8')} --runs 1 --launches 1`
      : localized;
    const { status, stdout, stderr } = spawnSync('sh', ['-c', short], {
      cwd: PACKAGE_ROOT,
      encoding: 'utf8',
      timeout: COMMAND_MS,
      env: { ...process.env, TASK_ID: taskId, ZKRAFT_URL: network.gatewayUrl, ZKRAFT_DATA_DIR: dataDir },
    });
    return { code: status, out: `${stdout}${status === 0 ? '' : stderr}` };
  };

  before(async () => {
    await putMerkleKeys(join(dataDir, 'artifacts'), [8]);
    network = await startDev(join(dataDir, 'network'), [], [8]);
  });
  after(async () => {
    await network?.stop();
  });

  it('the curl and zkraft commands in the README succeed (cluster commands are not run)', () => {
    const commands = readme.filter((block) => block.language === 'sh').flatMap((block) => commandsOf(block.code));
    const scripts = (
      JSON.parse(readFileSync(join(PACKAGE_ROOT, 'package.json'), 'utf8')) as { scripts: Record<string, string> }
    ).scripts;
    const seen = { topLevel: 0, cluster: 0, curl: 0, zkraft: 0, bench: 0 };
    for (const command of commands) {
      if (CLUSTER.test(command)) {
        seen.cluster += 1;
        continue;
      }
      if (TOP_LEVEL.includes(command)) {
        seen.topLevel += 1;
        assert.ok(scripts[command.replace(/^npm (run )?/, '')], command);
        continue;
      }
      // Only the long tier runs benchmarks.
      if (command.startsWith('npm run bench') && !FULL_SIZE) continue;
      const { code, out } = shell(command);
      assert.equal(code, 0, `${command}\n${out}`);
      if (command.startsWith('curl')) {
        seen.curl += 1;
        const response = JSON.parse(out) as { success: boolean; task_id: string; status: string };
        assert.equal(response.success, true, out);
        if (taskId !== '') assert.equal(response.status, 'completed', out);
        taskId = response.task_id;
      } else if (command.startsWith('npm run bench')) seen.bench += 1;
      else seen.zkraft += 1;
    }
    assert.deepEqual(seen, { topLevel: 3, cluster: 3, curl: 2, zkraft: 7, bench: scaled(0, 1) });
    if (FULL_SIZE) assert.match(readFileSync(join(dataDir, 'report.html'), 'utf8'), /<div class="bar baseline"/);
  });

  it('the TypeScript sample in the README completes a task against a local gateway', () => {
    const programs = readme.filter((block) => block.language === 'ts');
    assert.equal(programs.length, 1);
    // The file must be inside the package for `zkraft/client` to resolve to this checkout.
    const directory = join(PACKAGE_ROOT, '.zkraft-test');
    mkdirSync(directory, { recursive: true });
    for (const [i, { code }] of programs.entries()) {
      const file = join(directory, `readme-${process.pid}-${i}.mts`);
      writeFileSync(file, code.replaceAll('http://127.0.0.1:8080', network.gatewayUrl));
      try {
        const { status, stdout, stderr } = spawnSync(process.execPath, ['--import', 'tsx', file], {
          cwd: PACKAGE_ROOT,
          encoding: 'utf8',
        });
        assert.equal(status, 0, stderr);
        assert.match(stdout, /^completed \[/);
      } finally {
        rmSync(file);
      }
    }
  });
});
