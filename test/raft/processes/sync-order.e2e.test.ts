/**
 * Traces the system calls of three nodes and a client to check that a majority syncs each write before the client
 * receives the acknowledgement. Requires `strace` and permission to trace child processes.
 */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { WITHOUT_OPENSSL } from '../../support/certificates.ts';
import { isSynced, tracedNode, WITHOUT_STRACE, writtenTo } from '../../support/system-calls.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const WRITES = 30;
const NODES = ['a', 'b', 'c'];

test('two of three nodes sync each write before the client receives its acknowledgement', {
  skip: WITHOUT_OPENSSL || WITHOUT_STRACE,
}, () => {
  const dir = temporaryDirectory('raft-trace');
  const script = fileURLToPath(new URL('./sequential-writer.js', import.meta.url));
  const lines = tracedNode(join(dir, 'trace.txt'), [script, String(WRITES)], { paths: true });
  let from = 0;
  for (let index = 1; index <= WRITES; index += 1) {
    const acknowledgedAt = lines.findIndex(
      (line, i) => i >= from && /write\(1</.test(line) && line.includes(`acknowledged-${index}.`),
    );
    assert.ok(acknowledgedAt >= from, `the trace has no acknowledgement of write ${index}`);
    const before = lines.slice(from, acknowledgedAt);
    const durable = NODES.filter((node) => isDurableOn(before, node, `traced-entry-${index}.`));
    assert.ok(
      durable.length >= 2,
      `write ${index} was durable on ${durable.join(', ') || 'no node'} when it was acknowledged`,
    );
    from = acknowledgedAt;
  }
});

/** Returns whether the entry was written to a file in the node's directory, and that file was then synced. */
function isDurableOn(lines: readonly string[], node: string, entry: string): boolean {
  return lines.some((line, i) => {
    if (!line.includes(entry)) return false;
    const descriptor = writtenTo(line);
    const isOfNode = descriptor !== undefined && new RegExp(`/raft-processes-[^/]*/${node}/`).test(descriptor);
    return isOfNode && isSynced(lines.slice(i + 1), descriptor);
  });
}
