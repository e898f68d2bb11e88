import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { describe, it } from 'node:test';
import { findScripts, replayFile } from './replay.ts';

const VARIABLE = 'RAFT_TESTDATA_DIR';
const root = process.env[VARIABLE];

if (root === undefined || root === '') {
  const reason =
    `${VARIABLE} is not set, so etcd's traces were not replayed. Clone github.com/etcd-io/raft and run: ` +
    `${VARIABLE}=../raft npm run test:traces`;
  it("the Raft core reproduces etcd's traces", { skip: reason }, () => {});
} else {
  describe(`etcd's traces`, () => {
    const scripts = existsSync(root) ? findScripts(root) : [];

    it('the trace directory contains at least one script', () => {
      assert.ok(scripts.length > 0, `${VARIABLE} is ${root}, which has no script in testdata, quorum or confchange`);
    });

    for (const script of scripts)
      it(`the Raft core reproduces the output of ${script.name}`, () => {
        for (const variant of Object.keys(script.variants)) {
          const mismatch = replayFile(script, variant);
          if (mismatch === undefined) continue;
          assert.equal(mismatch.actual, mismatch.expected, `${variant}, line ${mismatch.line}, ${mismatch.command}`);
        }
      });
  });
}
