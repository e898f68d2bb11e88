import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { brotliDecompressSync } from 'node:zlib';
import { applyEntry, createState, decodeState, encodeState } from '../../src/coordinator/state/index.ts';
import { DATA, digestOf, LOG_FILE, releases, type StateLog } from './data-set.ts';

/** Number of entries between two snapshots. It is small, so that every field is in some snapshot. */
const SNAPSHOT_INTERVAL = 7;

for (const release of releases()) {
  test(`the Raft logs of ${release} give the same snapshots as they did then [mutant:unversioned-rule]`, () => {
    const logs: StateLog[] = JSON.parse(brotliDecompressSync(readFileSync(join(DATA, release, LOG_FILE))).toString());
    assert.notEqual(logs.length, 0);
    for (const [number, log] of logs.entries()) {
      let state = createState();
      for (const [i, [entry, digest]] of log.entries()) {
        applyEntry(state, Buffer.from(entry), i + 1);
        if (digest === undefined) continue;
        assert.ok(
          digestOf(state) === digest,
          `the state differs after entry ${i + 1} of log ${number}: ${entry}\nA coordinator of ${release} would diverge from ` +
            'this build. Undo the change, or make it conditional on a new state version: see src/coordinator/state/versions.ts',
        );
        // Equal digests mean that this is the snapshot that the release wrote.
        if (i % SNAPSHOT_INTERVAL === 0) state = decodeState(encodeState(state));
      }
    }
  });
}
