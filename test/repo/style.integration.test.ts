import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { filesUnder, read, sourceFiles } from './source-tree.ts';

const files = sourceFiles();
const tests = filesUnder('test', '.ts').map((path) => ({ path, text: read(path) }));
const scripts = filesUnder('scripts').map((path) => ({ path, text: read(path) }));

/** The files that may examine or edit a message, with the source of that message. */
const MESSAGE_READERS = {
  'src/cli/framework/parser.ts': 'yargs',
  'src/cli/shared/keys/circom-build.ts': 'circom',
  'src/client/mapping.ts': "a user's mapping",
  'src/common/core/errors.ts': 'V8, and the class that joins the parts of a message',
  'src/common/rpc/channel-sockets.ts': 'gRPC',
  'src/gateway/notifications/webhook-request.ts': 'request-filtering-agent',
  'src/prover/backends/webgpu/device/adapter.ts': 'Dawn and Node',
  'src/prover/setup/compiler-warnings.ts': 'circom',
  'src/prover/witness/calculator.ts': 'V8',
  'src/prover/witness/call-chain.ts': 'a witness calculator',
  'src/raft/storage/verify-log.ts': 'Node.js and LevelDB',
  'src/store/pg-errors.ts': 'pg',
  'src/worker/connection-faults.ts': 'gRPC, Node.js and OpenSSL',
};

describe('source files', () => {
  it("code reads an error's code, field and details instead of its message", () => {
    // This finds the usual forms. It does not follow a message through a variable with another name.
    const text = String.raw`\b(message|\w*[pP]roblem|remedy|messageOf\(\w+\)|String\((error|thrown|cause)\))`;
    const methods = 'includes|startsWith|endsWith|indexOf|search|split|match|replace';
    const reading = new RegExp(String.raw`${text}\s*\??\.(${methods})|\.(test|exec)\([\w.?]*${text}\)|\.message \+?= `);
    const readers = files.filter((file) => reading.test(file.text)).map((file) => file.path);
    assert.deepEqual(readers.sort(), Object.keys(MESSAGE_READERS));
  });

  it('no declaration builds an array only to take it apart', () => {
    const pattern = /\b(const|let) \[.*,.*\] = \[.*\];/;
    const offenders = files.filter(({ path, text }) => path.startsWith('src/') && pattern.test(text));
    assert.deepEqual(
      offenders.map(({ path }) => path),
      [],
    );
  });

  it('every source file starts with a module comment', () => {
    const offenders = files.filter((file) => !/^(#!.*\n)?\/\*\*/.test(file.text)).map((file) => file.path);
    assert.deepEqual(offenders, []);
  });

  it('no file contains an absolute path into a home directory', () => {
    const paths = /(["'`\s(])\/(home|root|work|Users)\/[a-z]/;
    const marked = [...files, ...scripts, ...tests.filter((t) => !t.path.startsWith('test/repo/'))].filter((f) =>
      paths.test(f.text),
    );
    assert.deepEqual(
      marked.map((file) => file.path),
      [],
    );
  });
});
