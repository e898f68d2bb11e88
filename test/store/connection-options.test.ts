/** Database URLs are read as libpq reads them. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from 'pg';
import { parseDatabaseOptions } from '../../src/store/index.ts';

const parse = (connectionString: string) => parseDatabaseOptions({ connectionString });
const { port: DEFAULT } = new Client();

test('a URL lists hosts in its authority or in the parameters host and port', () => {
  for (const [url, expected] of [
    ['postgres://u:p@a:1/d', ['a 1']],
    ['postgres://u:p%2C,q@a:1,b,[::1]:3,[fe80::2]/d', ['a 1', `b ${DEFAULT}`, '::1 3', `fe80::2 ${DEFAULT}`]],
    ['postgresql://%2Frun%2Fa:1,%2Frun%2Fb:2/d', ['/run/a 1', '/run/b 2']],
    ['postgresql://u@/d?host=a,b&port=1,2', ['a 1', 'b 2']],
    ['postgresql://ignored:9/d?host=a,::1&port=7', ['a 7', '::1 7']],
    ['postgresql://a:1,b:2', ['a 1', 'b 2']],
  ] as const) {
    assert.deepEqual(
      parse(url).hosts.map(({ host, port }) => `${host} ${port}`),
      expected,
    );
  }
  const { user, password, database } = new Client(parse('postgres://u:p%2C,q@a:1,b:2/d').config);
  assert.deepEqual([user, password, database], ['u', 'p,,q', 'd']);
});

test('several hosts, or target_session_attrs, require a primary', () => {
  assert.equal(parse('postgres://a/d').needsPrimary, false);
  assert.equal(parse('postgres://a/d?target_session_attrs=read-write').needsPrimary, true);
  assert.equal(parse('postgres://a,b/d?target_session_attrs=any').needsPrimary, true);
});

test('a malformed host list and a request for a standby are rejected', () => {
  for (const url of [
    'postgres://a,b:x/d',
    'postgres://a,b:70000/d',
    'postgres://a,::1/d',
    'postgres://a,b,c/d?port=1,2',
  ]) {
    assert.throws(() => parse(url), { code: 'config_invalid', field: 'database.url' }, url);
  }
  assert.throws(() => parse('postgres://a,b/d?target_session_attrs=prefer-standby'), {
    code: 'config_invalid',
    message: /target_session_attrs=read-write/,
  });
});

test('PGSSLMODE applies to TCP hosts, and not to a Unix socket', (t) => {
  const { env } = process;
  t.after(() => Object.assign(process, { env }));
  process.env = { ...env, PGSSLMODE: 'require' };
  const usesTls = (hosts: string) => new Client(parse(`postgresql://u@/d?host=${hosts}`).config).ssl;
  assert.deepEqual(['%2Frun', 'a', '%2Frun,a'].map(usesTls), [false, true, true]);
});
