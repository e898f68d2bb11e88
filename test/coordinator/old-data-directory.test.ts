/**
 * Tests that a Raft directory in the pre-release format is rejected and left unchanged. The check must run before
 * LevelDB opens the directory, because LevelDB rewrites files when it opens a directory.
 */
import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { sha256Hex } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { Replica } from '../../src/coordinator/replica.ts';
import type { StateEvent } from '../../src/coordinator/state/index.ts';
import { openRaftNode, singleNodeTransport } from '../../src/raft/index.ts';
import { eventually } from '../raft/node/cluster-fixture.ts';

const OLD_FORMAT = 3;

/** Runs a single node in `dir` until it has committed some entries and, if requested, written a snapshot. */
async function runNode(dir: string, withSnapshot: boolean): Promise<void> {
  const log = await openRaftNode<readonly StateEvent[]>({
    dir,
    name: 'n1',
    raftAddress: '',
    clientAddress: '',
    bootstrap: true,
    connect: singleNodeTransport,
    freeBytesMin: 0,
    // Use a long election timeout, because a leader steps down if an fsync takes two election timeouts.
    electionTimeoutMs: 60_000,
    snapshotThreshold: withSnapshot ? 4 : 1_000,
    logger: silentLogger,
    onFatal: assert.ifError,
  });
  try {
    const replica = new Replica({ log, now: Date.now, logger: silentLogger });
    await replica.start();
    await eventually(() => replica.isLeader);
    await Promise.all(Array.from({ length: 8 }, () => replica.propose({ kind: 'outbox_refilled' })));
    if (withSnapshot) await eventually(() => log.status().snapshotIndex >= 4);
  } finally {
    await log.close();
  }
}

function contentsOf(dir: string): unknown[] {
  return readdirSync(dir, { recursive: true, encoding: 'utf8' })
    .sort()
    .map((name) => {
      const stats = statSync(join(dir, name));
      return [name, stats.mtimeMs, stats.isFile() && sha256Hex(readFileSync(join(dir, name)))];
    });
}

for (const withSnapshot of [false, true]) {
  test(`a pre-release Raft directory ${withSnapshot ? 'with' : 'without'} a snapshot is rejected and left unchanged`, async (t) => {
    const dir = mkdtempSync(join(tmpdir(), 'zkraft-old-raft-'));
    t.after(() => rmSync(dir, { recursive: true, force: true }));
    await runNode(dir, withSnapshot);
    const file = join(dir, 'identity.json');
    const identity = { ...JSON.parse(readFileSync(file, 'utf8')), version: OLD_FORMAT };
    writeFileSync(file, JSON.stringify(identity));
    await assert.rejects(runNode(dir, withSnapshot), { code: 'log_corrupt' }, 'the checksum no longer matches');

    const { clusterId, nodeName, nodeId, incarnationId } = identity;
    const sha256 = sha256Hex(JSON.stringify([OLD_FORMAT, clusterId, nodeName, nodeId, incarnationId]));
    writeFileSync(file, JSON.stringify({ ...identity, sha256 }));
    const before = contentsOf(dir);
    await assert.rejects(runNode(dir, withSnapshot), {
      code: 'config_invalid',
      message: /older format.*move the directory aside.*new database/,
    });
    assert.deepEqual(contentsOf(dir), before);
  });
}
