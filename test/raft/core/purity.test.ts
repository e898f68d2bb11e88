import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { sourceFiles, withoutComments } from '../../repo/source-tree.ts';

const core = sourceFiles(['src/raft/core', 'src/raft']).filter(
  ({ path }) => path.startsWith('src/raft/core/') || path === 'src/raft/types.ts',
);

/** Pattern for sources of nondeterminism: clocks, randomness, I/O and the event loop. */
const IMPURE =
  /\b(?:Date|performance|process|globalThis|setTimeout|setInterval|setImmediate|queueMicrotask|fetch|crypto|console)\b\s*[.(]|Math\.random|\bawait\b|\basync\b(?!Storage)\s*(?:\(|function|\w+\s*=>)|\bnew (?:Promise|Worker|Date)\b/;

describe('purity of the Raft core', () => {
  it("the purity check finds the core's source files", () => {
    assert.ok(core.length > 20, `${core.length} files`);
    assert.equal(
      core.some(({ path }) => path.endsWith('/raw-node.ts')),
      true,
    );
  });

  it('the core imports only its own modules and the Raft types', () => {
    const outside = core.flatMap(({ path, imports }) =>
      imports
        .filter(({ target }) => target === undefined || !/^src\/raft\/(core\/[\w-]+|types)\.ts$/.test(target))
        .map(({ specifier }) => `${path} -> ${specifier}`),
    );
    assert.deepEqual(outside, []);
  });

  it('the core uses no clocks, randomness, I/O or asynchronous code', () => {
    const impure = core
      .map(({ path, text }) => ({ path, found: IMPURE.exec(withoutComments(text))?.[0] }))
      .filter(({ found }) => found !== undefined);
    assert.deepEqual(impure, []);
  });

  it('the purity pattern detects known impure constructs', () => {
    for (const line of [
      'const now = Date.now();',
      'new Date()',
      'Math.random()',
      'setTimeout(() => {}, 1)',
      'process.env.X',
      'await storage.read()',
      'async () => {}',
      'performance.now()',
      'crypto.randomUUID()',
      'new Promise((resolve) => resolve())',
    ])
      assert.match(line, IMPURE, line);
    assert.doesNotMatch('asyncStorageWrites: false', IMPURE);
  });
});
