import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { brotliDecompressSync } from 'node:zlib';
import { sha256Hex } from '../../src/common/index.ts';
import {
  applyEntry,
  type CoordinatorState,
  createState,
  decodeState,
  encodeState,
} from '../../src/coordinator/state/index.ts';
import { DATA, LOG_FILE, releases, type StateLog } from './data-set.ts';

/** Number of entries between two snapshots. It is small, so that every field is in some snapshot. */
const SNAPSHOT_INTERVAL = 7;

/**
 * Encodes a state as rc.3 did. That release had the state version of rc.4, but not its records of how workers ended. Its
 * snapshots are therefore compared in all other fields, which include the tasks and the joined workers.
 */
function encodeAsRc3(state: CoordinatorState): Uint8Array {
  const json: unknown = JSON.parse(Buffer.from(encodeState(state)).toString());
  return Buffer.from(
    JSON.stringify(json, (key, value) => (['ends', 'tasksReturned'].includes(key) ? undefined : value)),
  );
}

for (const release of releases()) {
  const encode = release === '1.0.0-rc.3' ? encodeAsRc3 : encodeState;
  test(`the Raft logs of ${release} give the same snapshots as they did then [mutant:unversioned-rule]`, () => {
    const logs: StateLog[] = JSON.parse(brotliDecompressSync(readFileSync(join(DATA, release, LOG_FILE))).toString());
    assert.notEqual(logs.length, 0);
    for (const [number, log] of logs.entries()) {
      let state = createState();
      for (const [i, [entry, digest]] of log.entries()) {
        applyEntry(state, Buffer.from(entry), i + 1);
        if (digest === undefined) continue;
        assert.ok(
          sha256Hex(encode(state)).startsWith(digest),
          `the state differs after entry ${i + 1} of log ${number}: ${entry}\nA coordinator of ${release} would diverge from ` +
            'this build. Undo the change, or make it conditional on a new state version: see src/coordinator/state/versions.ts',
        );
        // Equal digests mean that this is the snapshot that the release wrote.
        if (i % SNAPSHOT_INTERVAL === 0) state = decodeState(encode(state));
      }
    }
  });
}
