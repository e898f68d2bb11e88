/** Tests that Git sees the user's files and no generated secret. test/cli/network.e2e.test.ts covers a running network. */
import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, renameSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, it } from 'node:test';
import { caFiles, ensureCa } from '../../src/deploy/certs.ts';
import { initContainers, initHosts } from '../../src/deploy/init.ts';
import { createDataDirectory } from '../../src/dev/data-directory.ts';
import { createKeyFile } from '../../src/launch/encryption.ts';
import { LevelDisk } from '../../src/raft/storage/level-disk.ts';
import { initRepository, skipWithoutGit } from '../support/git.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

function project() {
  const dir = temporaryDirectory('git');
  const at = (path: string) => join(dir, path);
  const write = (path: string, text = '') => {
    mkdirSync(dirname(at(path)), { recursive: true });
    writeFileSync(at(path), text);
  };
  return { at, write, visible: initRepository(dir) };
}

const now = new Date();
const hosts = (out: string) =>
  initHosts({ out, now, choices: { hosts: ['a.example'] }, databaseUrl: 'postgres://zk:secret@db.example/zk' });

describe('in a Git repository', { skip: skipWithoutGit }, () => {
  it('new directories are hidden, also after a move, but their parents are not', async () => {
    const { at, write, visible } = project();
    await hosts(at('deploy/cluster'));
    renameSync(at('deploy/cluster/a.example'), at('moved'));
    await initContainers({ out: at('deploy/secrets'), now });
    await ensureCa(caFiles(at('certs')), 'CA', now);
    const raft = new LevelDisk(at('raft'));
    await raft.open(true).then(() => raft.close());
    write('deploy/notes.txt');
    assert.deepEqual(visible(), ['deploy/notes.txt']);
  });

  it("in the user's directory, only what zkraft writes is hidden, and the user's rules remain", async () => {
    const { at, write, visible } = project();
    write('.gitignore', '*.log');
    await hosts(at('.'));
    await initContainers({ out: at('.'), now });
    await ensureCa(caFiles(at('.')), 'CA', now);
    await createDataDirectory(at('.'), 'dir');
    const rules = readFileSync(at('.gitignore'), 'utf8');
    await createDataDirectory(at('.'), 'dir');
    assert.equal(readFileSync(at('.gitignore'), 'utf8'), rules);
    for (const path of ['postgres/data', 'dev.json', 'old.log', 'src/dev.json']) write(path);
    assert.deepEqual(visible(), ['.gitignore', 'ca.crt', 'src/dev.json']);
  });

  it('the name of a key file is not read as a pattern', async () => {
    const { at, write, visible } = project();
    write('keys/a');
    for (const name of ['*', '[a]', '#b ', '!c\\', 'd\na']) await createKeyFile(at(`keys/${name}`), 'secret');
    assert.deepEqual(visible(), ['keys/.gitignore', 'keys/a']);
  });

  it('a .gitignore that is a link is left alone, with a warning', async (t) => {
    const { at, write } = project();
    const warning = t.mock.method(process, 'emitWarning', () => {});
    write('target');
    symlinkSync('target', at('.gitignore'));
    await createKeyFile(at('key'), 'secret');
    assert.equal(readFileSync(at('target'), 'utf8'), '');
    assert.match(String(warning.mock.calls[0]?.arguments[0]), /cannot hide .*key from Git/);
  });
});
