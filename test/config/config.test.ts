import assert from 'node:assert/strict';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { inspect } from 'node:util';
import { stringify } from 'yaml';
import { type ErrorCode, isErrorCode, ZkraftError } from '../../src/common/index.ts';
import { DEFAULT_SETTINGS, envOf, loadConfig, SETTING_KEYS, SETTINGS, type Setting } from '../../src/config/index.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const directory = temporaryDirectory('config');
let files = 0;
function yaml(text: string | Uint8Array): string {
  files += 1;
  const path = join(directory, `${files}.yaml`);
  writeFileSync(path, text);
  return path;
}
const assertRejected = (sources: Parameters<typeof loadConfig>[0], code: ErrorCode, pattern: RegExp) =>
  assert.throws(() => loadConfig(sources), isCodedError(code, pattern));

describe('files as people save them', () => {
  const utf16 = (text: string): Buffer => Buffer.from(`\uFEFF${text}`, 'utf16le');
  const passwordIn = (content: string | Uint8Array) => ({ env: { DATABASE_PASSWORD_FILE: yaml(content) } });

  it('a settings file can have a byte order mark, any line end, and any bytes in a comment', () => {
    const text = '# caf\xe9\nworker:\n  concurrency: 3\n';
    const forms = [`\uFEFF${text}`, utf16(text), utf16(text).swap16(), Buffer.from(text, 'latin1')];
    for (const form of [...forms, text.replaceAll('\n', '\r'), text.replaceAll('\n', '\r\n')])
      assert.equal(loadConfig({ file: yaml(form) }).get('worker.concurrency'), 3);
  });

  it('the file of a secret loses only its byte order mark and one line end', () => {
    const password = ' caf\xe9\r \n';
    for (const form of [`${password}\n`, `\uFEFF${password}\r\n`, utf16(`${password}\r\n`)])
      assert.equal(loadConfig(passwordIn(form)).get('database.password'), password);
  });

  it('a value in another encoding is refused, and is not quoted', () => {
    const latin1 = (text: string) => Buffer.from(text, 'latin1');
    const pattern = /^(?!.*hunter).*not valid UTF-8/;
    assertRejected(passwordIn(latin1('hunter\xe9')), 'config_invalid', pattern);
    for (const line of ['database: { password: @ }', 'database: { password_file: @ }', 'data: { dir: @ }'])
      assertRejected({ file: yaml(latin1(line.replace('@', 'hunter\xe9'))) }, 'config_invalid', pattern);
  });

  it('a file without an end is refused at the limit', () => {
    assertRejected({ file: '/dev/zero' }, 'file_not_found', /limit of 1 MiB/);
    assertRejected({ env: { DATABASE_PASSWORD_FILE: '/dev/zero' } }, 'config_invalid', /limit of 1 MiB/);
  });
});

describe('loadConfig', () => {
  it('flags override environment variables, which override the configuration file, which overrides the defaults', () => {
    const file = yaml('server:\n  port: 1111\n  host: 127.0.0.2\n');
    const env = { SERVER_PORT: '2222', SERVER_IDLE_TIMEOUT: '9s' };
    assert.equal(loadConfig().get('server.port'), 8080);
    assert.equal(loadConfig({ file }).get('server.port'), 1111);
    assert.equal(loadConfig({ file, env }).get('server.port'), 2222);
    const all = loadConfig({ file, env, flags: { 'server-port': 3333 } });
    assert.equal(all.get('server.port'), 3333);
    assert.equal(all.get('server.host'), '127.0.0.2');
    assert.equal(all.settings['server.idle_timeout'], 9000);
    assert.equal(all.sourceOf('server.port'), 'flag --server-port');
    assert.equal(all.sourceOf('server.idle_timeout'), 'environment SERVER_IDLE_TIMEOUT');
  });

  it('loadConfig accepts aliases of environment variables, but prefers the variable named after the full setting key', () => {
    for (const [name, key, value] of [
      ['COORDINATOR_RAFT_NODE_ID', 'coordinator.raft.node_id', 'n1'],
      ['RAFT_NODE_ID', 'coordinator.raft.node_id', 'n1'],
      ['COORDINATOR_ID', 'coordinator.id', 'c1'],
      ['DATABASE_HOST', 'database.host', 'db'],
      ['WORKER_ID', 'worker.id', 'w1'],
    ] as const) {
      assert.equal(loadConfig({ env: { [name]: value } }).get(key), value, name);
    }
    for (const [name, key, value] of [
      ['COORDINATOR_RAFT_PORT', 'coordinator.raft.raft_port', 7001],
      ['RAFT_PORT', 'coordinator.raft.raft_port', 7001],
      ['GRPC_PORT', 'coordinator.grpc_port', 9091],
      ['HTTP_PORT', 'coordinator.http_port', 8091],
    ] as const) {
      assert.equal(loadConfig({ env: { [name]: String(value) } }).get(key), value, name);
    }
    assert.equal(
      loadConfig({ env: { COORDINATOR_RAFT_DIR: '/data/raft' } }).get('coordinator.raft.raft_dir'),
      '/data/raft',
    );
    assert.equal(loadConfig({ env: { COORDINATOR_RAFT_BOOTSTRAP: 'false' } }).get('coordinator.raft.bootstrap'), false);
    assert.equal(loadConfig({ env: { RAFT_BOOTSTRAP: 'false' } }).get('coordinator.raft.bootstrap'), false);
    assert.deepEqual(loadConfig({ env: { COORDINATOR_ADDRESS: 'a:1,b:2' } }).get('worker.coordinator_address'), [
      'a:1',
      'b:2',
    ]);
    assert.equal(
      loadConfig({ env: { RAFT_NODE_ID: 'short', COORDINATOR_RAFT_NODE_ID: 'long' } }).get('coordinator.raft.node_id'),
      'long',
    );
  });

  it('a ZKRAFT_ variable sets any setting and overrides the unprefixed one, which exists only for the listed settings', () => {
    assert.equal(loadConfig({ env: { SERVER_PORT: '1', ZKRAFT_SERVER_PORT: '2' } }).get('server.port'), 2);
    assert.equal(loadConfig({ env: { ZKRAFT_AUTH_MODE: 'none' } }).get('auth.mode'), 'none');
    const foreign = loadConfig({ env: { AUTH_MODE: 'oauth', DATA_DIR: '/data', LOG_LEVEL: 'verbose' } });
    assert.deepEqual(foreign.settings, DEFAULT_SETTINGS);
    const unprefixed = SETTING_KEYS.filter((key) => envOf(key).includes(key.toUpperCase().replaceAll('.', '_')));
    assert.equal(unprefixed.length, 62);
  });

  it('a misspelled ZKRAFT_ variable of a section is rejected, and other ZKRAFT_ variables are ignored', () => {
    for (const name of ['ZKRAFT_AUTH_MOD', 'ZKRAFT_SERVER_TLS_CERT_FILE', 'ZKRAFT_SERVER_PORT_FILE']) {
      assertRejected({ env: { [name]: 'x' } }, 'config_invalid', new RegExp(`${name} names no setting`));
    }
    const env = { ZKRAFT_URL: 'x', ZKRAFT_API_KEY: 'x', ZKRAFT_THREADS: '1', ZKRAFT_AUTH_MOD: '' };
    assert.deepEqual(loadConfig({ env }).settings, DEFAULT_SETTINGS);
  });

  it('loadConfig ignores the service links that Kubernetes puts in the environment', () => {
    const names = ['GATEWAY', 'COORDINATOR', 'DATABASE', 'SERVER', 'METRICS', 'COORDINATOR_RAFT', 'ZKRAFT_DATABASE'];
    const env = Object.fromEntries(names.map((name) => [`${name}_PORT`, 'tcp://10.0.0.1:8080']));
    env.ZKRAFT_COORDINATOR_PORT = 'tcp://10.0.0.1:9090';
    env.ZKRAFT_COORDINATOR_PORT_9090_TCP_ADDR = '10.0.0.1';
    env.ZKRAFT_COORDINATOR_SERVICE_PORT_GRPC = '9090';
    assert.deepEqual(loadConfig({ env }).settings, DEFAULT_SETTINGS);
    assert.equal(loadConfig({ env: { ...env, RAFT_PORT: '7001' } }).get('coordinator.raft.raft_port'), 7001);
  });

  it('loadConfig rejects durations out of range and contradictory values, and names the settings', () => {
    for (const [env, message] of [
      [{ COORDINATOR_POLL_INTERVAL: '0s' }, /coordinator\.poll_interval: "0s" .* must be from 1ms/],
      [{ SERVER_READ_TIMEOUT: '1000h' }, /server\.read_timeout: "1000h" .* to 576h/],
      [{ DATABASE_MAX_IDLE_CONNS: '30' }, /database\.max_idle_conns: 30 .* database\.max_open_conns \(25\)/],
      [{ ZKRAFT_S3_ENDPOINT: 'http://s3' }, /s3\.bucket: .* s3\.endpoint/],
      [{ ZKRAFT_CIRCUITS_VALIDATION_MEMORY_BYTES_MAX: '1000' }, /validation_memory_bytes_max: 1000 .* 0 or at least/],
    ] as const) {
      assertRejected({ env }, 'config_invalid', message);
    }
    assert.equal(loadConfig({ env: { DATABASE_MAX_OPEN_CONNS: '2' } }).get('database.max_open_conns'), 2);
  });

  it('loadConfig rejects a minimum worker version that is not a semantic version', () => {
    const sources = (version: string) => ({ env: { ZKRAFT_COORDINATOR_MIN_WORKER_VERSION: version } });
    for (const version of ['0.10.0', '1.2.3-rc.0', '1.2.3-01a']) {
      assert.equal(loadConfig(sources(version)).get('coordinator.min_worker_version'), version);
    }
    for (const version of ['01.2.3', '0.02.0', '1.2.03-rc', '1.2.3-rc.01', '1.2.3-rc..1', '1.2.3-']) {
      assertRejected(sources(version), 'config_invalid', /min_worker_version/);
    }
  });

  it('loadConfig reads lists of objects from YAML and from JSON in the environment', () => {
    const file = yaml('coordinator:\n  raft:\n    peers:\n      - id: c1\n        address: c1:7000\n');
    assert.deepEqual(loadConfig({ file }).get('coordinator.raft.peers'), [{ id: 'c1', address: 'c1:7000' }]);
    const env = { COORDINATOR_RAFT_PEERS: '[{"id":"c2","address":"c2:7000"}]' };
    assert.deepEqual(loadConfig({ env }).get('coordinator.raft.peers'), [{ id: 'c2', address: 'c2:7000' }]);
  });

  it('loadConfig parses peers in id=address form and rejects a peer without an address', () => {
    const peers = (text: string) => loadConfig({ env: { COORDINATOR_RAFT_PEERS: text } }).get('coordinator.raft.peers');
    assert.deepEqual(peers('c1=10.0.0.1:7000, c2=[::1]:7000'), [
      { id: 'c1', address: '10.0.0.1:7000' },
      { id: 'c2', address: '[::1]:7000' },
    ]);
    assertRejected({ env: { COORDINATOR_RAFT_PEERS: 'c1' } }, 'config_invalid', /coordinator\.raft\.peers/);
  });

  it('loadConfig rejects a setting that is unknown, has the wrong type or is out of range, and explains the problem', () => {
    assertRejected({ file: yaml('server:\n  prot: 1\n') }, 'config_invalid', /unknown setting server\.prot/);
    assertRejected({ file: yaml('grpc_port: 1\n') }, 'config_invalid', /did you mean coordinator\.grpc_port/);
    assertRejected({ file: yaml('server: 5\n') }, 'config_invalid', /server must be a mapping/);
    assertRejected({ file: yaml('server:\n  port: "yes"\n') }, 'config_invalid', /server\.port.*file/);
    assertRejected({ file: yaml('server:\n  port: 1\n  port: 2\n') }, 'config_invalid', /duplicate key at line 3/);
    assertRejected({ env: { SERVER_PORT: '70000' } }, 'config_invalid', /server\.port.*SERVER_PORT.*65535/);
    assertRejected({ flags: { 'server-idle-timeout': '5 minutes' } }, 'config_invalid', /not a duration/);
    assertRejected({ env: { ZKP_BACKEND: 'cuda' } }, 'config_invalid', /must be one of auto, wasm, webgpu, snarkjs/);
    assertRejected({ file: join(directory, 'absent.yaml') }, 'file_not_found', /absent\.yaml/);
  });

  it('loadConfig reads secrets from files, and secrets appear in neither toYaml() output nor validation errors', () => {
    const path = join(directory, 'password');
    writeFileSync(path, 'hunter2\n');
    const config = loadConfig({ env: { DATABASE_PASSWORD_FILE: path, DATABASE_URL: 'postgres://u:hunter3@h/d' } });
    assert.equal(config.get('database.password'), 'hunter2');
    assert.doesNotMatch(config.toYaml(), /hunter/);
    assert.match(config.toYaml(), /password: "?\[set\]/);
    writeFileSync(path, 'hunter5');
    assert.deepEqual([config.get('database.password'), config.latest('database.password')], ['hunter2', 'hunter5']);
    rmSync(path);
    assert.equal(config.latest('database.password'), 'hunter2');
    assertRejected({ env: { DATABASE_PASSWORD_FILE: '/absent' } }, 'config_invalid', /DATABASE_PASSWORD_FILE/);
    assert.throws(
      () => loadConfig({ flags: { 'worker-token': 'hunter4'.repeat(2000) } }),
      (error) => error instanceof ZkraftError && !error.message.includes('hunter4'),
    );
  });

  it('a settings file names certificates and files of secrets relative to itself', () => {
    writeFileSync(join(directory, 'token'), 'hunter2\n');
    const config = loadConfig({ file: yaml('worker: { token_file: token }\ntls: { ca_file: ca.crt }') });
    assert.deepEqual([config.get('worker.token'), config.get('tls.ca_file')], ['hunter2', join(directory, 'ca.crt')]);
    assertRejected({ file: yaml('worker: { token: a, token_file: token }') }, 'config_invalid', /token is set twice/);
    assertRejected({ file: yaml('worker: { token_file: absent }') }, 'config_invalid', /named by worker\.token_file/);
    assertRejected({ file: yaml('worker: { id_file: token }') }, 'config_invalid', /unknown setting/);
  });

  it('no error quotes a secret that a mistake in the file has put anywhere', (t) => {
    const warning = t.mock.method(process, 'emitWarning');
    for (const [text, expected] of [
      ['worker:\n  token: hunter2\n\tconcurrency: 2', /tab as indent at line 3/],
      ['worker:\n  token: hunter2\n   concurrency: 2', /at line [23]/],
      ['worker:\n  token: "\\hunter2"', /at line 2.*single quotes/],
      ['worker:\n  token: !hunter2', /at line 2.*single quotes/],
      ['worker:\n  token: *hunter2', /begins with \* in single quotes/],
      ['worker:\n  concurrency: 2\n    token:hunter2', /line 3 continues the value above it/],
      ['worker:\n  concurrency: 2 hunter2', /worker\.concurrency: the value \(from file/],
      ['server:\n  host: 127.0.0.1 password:hunter2', /server\.host: the value .* white space/],
      ['data:\n  dir: /x\n    hunter2', /line 3 continues/],
      [`data:\r\n  dir: /x\r\n    token:${'hunter2'.repeat(12)}`, /line 3 continues/],
      [`data:\n  dir: ${process.cwd()}\n    ${'hunter2'.repeat(12)}`, /line 3 continues/],
      [`data:\n  dir: ${process.cwd()}/x\n    ${'hunter2/'.repeat(12)}`, /line 3 continues/],
      ['zkp:\n  command:\n    - prover\n      password=hunter2', /line 4 continues/],
      ['worker: { token:hunter2 }', /worker has a key that is not the name of a setting/],
      ['database: { password: a,hunter }', /database has a key/],
      ['worker: { id: a }\n---\nworker: { token: hunter2 }', /multiple docs at line 2/],
      ['worker: { [hunter2]: 1 }', /worker has a key/],
      ['worker: { token_file: hunter2 }', /named by worker\.token_file.*ENOENT/],
    ] as const) {
      const isSafe = (error: Error) => expected.test(error.message) && !inspect(error).includes('hunter');
      assert.throws(() => loadConfig({ file: yaml(text) }), isSafe, text);
    }
    assert.equal(warning.mock.callCount(), 0);
  });

  it('a long path that the YAML package has folded is read whole, if its folded part exists', () => {
    for (let length = 1; length < 100; length++) {
      const parent = `${directory}/${'a'.repeat(length)}/My Files/Application Support/${'b'.repeat(100 - length)} c`;
      mkdirSync(parent, { recursive: true });
      const dir = `${parent}/not-yet-created`;
      const text = stringify({ data: { dir } });
      assert.ok(text.split('\n').length > 3);
      assert.equal(loadConfig({ file: 'f', text }).get('data.dir'), dir);
    }
  });

  it('aliases and merge keys work, but not without bound', () => {
    const text =
      'server: &listener { host: &host 127.0.0.2 }\nmetrics: { <<: *listener }\ncoordinator: { grpc_host: *host }';
    const config = loadConfig({ file: yaml(text) });
    assert.deepEqual([config.get('metrics.host'), config.get('coordinator.grpc_host')], ['127.0.0.2', '127.0.0.2']);
    const levels = Array.from({ length: 30 }, (_, i) => `a${i + 1}: &a${i + 1} [*a${i}, *a${i}]`);
    assertRejected({ file: yaml(['a0: &a0 x', ...levels].join('\n')) }, 'config_invalid', /more than 100 times/);
    assertRejected({ file: yaml('zkp: { command: &loop [*loop] }') }, 'config_invalid', /zkp\.command/);
  });

  it('a path that begins with ~ or holds a control character is refused, from every source', () => {
    const paths = SETTING_KEYS.filter((key) => /[._](dir|file|output)$/.test(key));
    assert.ok(paths.includes('data.dir'));
    for (const [path, expected] of [
      ['~/zk.crt', /begins with ~/],
      ['C:\temp.crt', /control character/],
    ] as const) {
      for (const key of [...paths, 'worker.token_file']) {
        assertRejected({ file: yaml(nest(key, JSON.stringify(path))) }, 'config_invalid', expected);
      }
      for (const key of paths) assertRejected({ env: { [envOf(key)[0] as string]: path } }, 'config_invalid', expected);
      assertRejected({ env: { ZKRAFT_WORKER_TOKEN_FILE: path } }, 'config_invalid', expected);
    }
  });

  it('every setting has a valid default, a description and unique environment variables', () => {
    const seen = new Map<string, string>();
    for (const key of SETTING_KEYS) {
      const row = SETTINGS[key] as Setting;
      assert.ok(row.text.length > 10, key);
      const file = yaml(`${nest(key, JSON.stringify(row.default))}`);
      assert.deepEqual(loadConfig({ file }).get(key), row.default, key);
      for (const name of envOf(key)) {
        assert.equal(seen.get(name), undefined, `${name} sets ${key} and ${seen.get(name)}`);
        seen.set(name, key);
      }
    }
    assert.ok(isErrorCode('config_invalid'));
  });
});

function nest(key: string, value: string): string {
  const parts = key.split('.');
  return parts.map((part, i) => `${'  '.repeat(i)}${part}:${i === parts.length - 1 ? ` ${value}` : ''}`).join('\n');
}
