/**
 * Tests zkraft after a real `npm install`: the `npm pack` tarball with a later major version of Jest than the checkout
 * has, and both the tarball and a git URL as a normal user.
 */
import assert from 'node:assert/strict';
import { mkdirSync } from 'node:fs';
import { after, before, describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { blocks } from '../readme/quick-start.ts';
import { FREE_PORTS } from '../support/cli.ts';
import { TestProcess } from '../support/network/process.ts';
import { Application, NORMAL_USER, tarballOf } from './application.ts';
import { tarballSuite } from './tarball-suite.ts';

describe('the tarball installed by npm', () => {
  let installed: Application;
  tarballSuite(async (app) => {
    installed = app;
    await app.install(['jest@30', '@types/node@20']);
    assert.deepEqual(app.snarkjsCopies(), ['snarkjs']);
  });

  it('bench trees times hashing without circomlibjs, and says how to add it', async () => {
    const args = ['bench', 'trees', '--measures', 'hash', '--json'];
    const { answers, results } = JSON.parse(await installed.node('node_modules/zkraft/dist/src/cli/main.js', ...args));
    assert.match(answers[0].figure, /^[\d.]+ us \(.*npm install circomlibjs@0\.1\.7/);
    assert.equal(results[0].rows.length, 1);
  });
});

describe('a normal user outside the checkout', () => {
  const home = new Application();
  /** The commands that start in the directory `from`, and install zkraft in `project`. */
  const INSTALLATIONS = [
    {
      source: 'the tarball',
      from: 'packed',
      project: 'packed',
      commands: `npm init -y && npm install ../${tarballOf('zkraft')}`,
    },
    { source: "the README's git URL", from: 'clone', project: 'app', commands: blocks[1] ?? '' },
  ];
  // The npm that started the tests exports its configuration, which includes the paths of another user under root.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(npm_|ZKRAFT_)/.test(name)));

  function start(directory: string, commands: string): TestProcess {
    return new TestProcess(commands, ['-ec', commands], {
      command: 'sh',
      cwd: home.path(directory),
      env,
      ...NORMAL_USER,
    });
  }

  async function run(directory: string, commands: string): Promise<string> {
    const child = start(directory, commands);
    assert.equal(await child.closed, 0, child.tail());
    return child.stdout;
  }

  before(async () => {
    await home.pack();
    mkdirSync(home.path('packed'));
    // Commit the working tree, so that the repository and the tarball have the same sources.
    await home.run('git', ['init', 'clone']);
    const git = [
      '--git-dir=clone/.git',
      `--work-tree=${PACKAGE_ROOT}`,
      '-c',
      'user.name=test',
      '-c',
      'user.email=test@example.com',
    ];
    await home.run('git', [...git, 'add', '--all']);
    await home.run('git', [...git, 'commit', '--quiet', '--no-gpg-sign', '--message=test']);
    env.npm_config_registry = await home.run('npm', ['config', 'get', 'registry']);
    if (NORMAL_USER) env.HOME = home.directory;
    await home.giveToNormalUser();
  });
  after(() => home.remove());

  for (const { source, from, project, commands } of INSTALLATIONS) {
    it(`installs from ${source}, and zkraft dev proves a Merkle task`, async (t) => {
      await run(from, commands);
      const zkraft = 'node_modules/.bin/zkraft';
      const dev = start(project, `exec ${zkraft} dev --json --database embedded ${FREE_PORTS.join(' ')}`);
      t.after(() => dev.stop());
      await dev.untilReady();
      const program = `
        import { createClient } from 'zkraft/client';
        import { createVerifier } from 'zkraft/verifier';
        const client = createClient({ url: '${dev.ready.gateway_url}' });
        const task = await client.prove({ leaves: ['11', '22', '33'], leaf_index: 1, depth: 4 });
        const key = await client.verificationKey(task.circuit_id, task.circuit_version);
        console.log(task.circuit_id, await (await createVerifier()).verify(key, task.proof, task.public_signals));`;
      assert.equal(await run(project, `node ${home.write(`${project}/prove.mjs`, program)}`), 'merkle-4 true\n');
    });
  }

  it('gets the same files from both', async () => {
    const [packed = '', cloned] = await Promise.all(
      INSTALLATIONS.map(({ project }) =>
        run(`${project}/node_modules/zkraft`, 'find . -name node_modules -prune -o -type f -print | sort'),
      ),
    );
    assert.match(packed, /^\.\/dist\/bundles\/prover\.cjs$/m);
    assert.deepEqual(cloned?.split('\n'), packed.split('\n'));
  });
});
