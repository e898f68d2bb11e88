import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { callCli } from '../support/cli.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const directory = temporaryDirectory('cli-certs');

describe('zkraft admin certs', () => {
  const dir = join(directory, 'new', 'certs');
  const pathOf = (name: string): string => join(dir, name);
  const read = (name: string): X509Certificate => new X509Certificate(readFileSync(pathOf(name)));

  it('zkraft admin certs creates a CA and a certificate signed by that CA, with key files that only their owner can read', async () => {
    const created = await callCli(['admin', 'certs', 'init', '--dir', dir, '--json']);
    assert.deepEqual([created.code, created.stderr], [0, '']);
    assert.deepEqual(created.json(), {
      success: true,
      name: 'zkraft development authority',
      cert_file: pathOf('ca.crt'),
      key_file: pathOf('ca.key'),
    });
    const issued = await callCli([
      'admin',
      'certs',
      'issue',
      'node-1',
      '--dir',
      dir,
      '--days',
      '7',
      '--hosts',
      'n1.example, 10.0.0.5',
    ]);
    assert.equal(issued.code, 0, issued.stderr);
    assert.match(issued.stdout, /node-1\.crt and .*node-1\.key for node-1 \(n1\.example, 10\.0\.0\.5\)/);
    assert.ok(read('node-1.crt').verify(read('ca.crt').publicKey));
    assert.ok(read('node-1.crt').checkHost('n1.example') && read('node-1.crt').checkIP('10.0.0.5'));
    assert.deepEqual(
      readdirSync(dir).sort(),
      ['.gitignore', 'ca.crt', 'ca.key', 'node-1.crt', 'node-1.key'],
      'no temporary files remain',
    );
    for (const name of ['ca.key', 'node-1.key']) assert.equal(statSync(pathOf(name)).mode & 0o777, 0o600, name);
  });

  it('zkraft admin certs overwrites existing files only with --force', async () => {
    const before = readFileSync(pathOf('node-1.crt'), 'utf8');
    for (const args of [['init'], ['issue', 'node-1']]) {
      const again = await callCli(['admin', 'certs', ...args, '--dir', dir, '--json']);
      assert.equal(again.code, 2);
      const { error } = again.json() as { error: { code: string; message: string } };
      assert.equal(error.code, 'file_exists');
      assert.match(error.message, /already exists; use --force/);
    }
    assert.equal(readFileSync(pathOf('node-1.crt'), 'utf8'), before);
    const forced = await callCli(['admin', 'certs', 'issue', 'node-1', '--dir', dir, '--force']);
    assert.equal(forced.code, 0, forced.stderr);
    assert.notEqual(readFileSync(pathOf('node-1.crt'), 'utf8'), before);
    assert.equal(statSync(pathOf('node-1.key')).mode & 0o777, 0o600);
    assert.ok(
      read('node-1.crt').checkPrivateKey(
        (await import('node:crypto')).createPrivateKey(readFileSync(pathOf('node-1.key'))),
      ),
    );
  });

  it('zkraft admin certs warns of a host that the CA for clients does not permit', async () => {
    const certs = (line: string) =>
      callCli(['admin', 'certs', ...line.split(' '), '--dir', join(directory, 'limited')]);
    await certs('init --hosts zk.example');
    const { stdout, stderr } = await certs('issue a --role coordinator --hosts a.zk.example,bank.example');
    assert.match(stdout, /with the role coordinator.*internal-ca\.crt to that node/s);
    assert.match(stderr, /ca\.crt does not permit bank\.example, so/);
  });

  it('zkraft admin certs exits with code 2 and explains the problem if an argument is invalid', async () => {
    const cases: [string[], RegExp][] = [
      [['issue', 'node-2', '--dir', join(directory, 'none')], /cannot read the CA in .*zkraft admin certs init/],
      [['issue', 'gpu', '--dir', dir, '--role', 'worker', '--hosts', 'a'], /omit --hosts/],
      [['issue', 'ca', '--dir', dir], /reserved for the CA/],
      [['issue', 'no de', '--dir', dir], /letters, digits, dots/],
      [['issue', 'node-2', '--dir', dir, '--hosts', 'a b'], /not a DNS name or an IP/],
      [['issue', 'node-2', '--dir', dir, '--days', 'many'], /--days must be a positive integer, got many/],
      [[], /a subcommand is required|Not enough/],
    ];
    for (const [args, pattern] of cases) {
      const { code, stderr } = await callCli(['admin', 'certs', ...args]);
      assert.equal(code, 2, stderr);
      assert.match(stderr, pattern);
    }
  });
});
