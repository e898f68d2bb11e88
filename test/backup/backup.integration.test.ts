/** Tests the backup manifest, and backup and restore of Raft directories without a database. */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import fs from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, it } from 'node:test';
import { type BackupOptions, createBackup, type RestoreBackupOptions, restoreBackup } from '../../src/backup/index.ts';
import { decodeManifest, encodeManifest, FORMAT, type Manifest } from '../../src/backup/manifest.ts';
import { diskFailure, ZkraftError } from '../../src/common/index.ts';
import { inspectDirectory, type LockedDirectory, lockDirectory } from '../../src/raft/index.ts';
import { appliedTexts, DiskCluster, eventually, text } from '../raft/node/cluster-fixture.ts';
import { setFormat } from '../raft/storage/raft-directory.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const MANIFEST: Manifest = {
  format: FORMAT,
  zkraft_version: '0.1.0',
  started_at: '2026-01-01T00:00:00.000Z',
  finished_at: '2026-01-01T00:00:01.000Z',
  database: null,
  raft: null,
  files: [{ path: 'raft/log/000005.ldb', bytes: 1, sha256: 'a'.repeat(64) }],
};

describe('backup manifest', () => {
  it('a backup manifest round-trips through encoding and decoding', () => {
    assert.deepEqual(decodeManifest(encodeManifest(MANIFEST), 'there'), MANIFEST);
  });

  it('a backup manifest is rejected after a bit flip in any non-whitespace byte', () => {
    const bytes = encodeManifest(MANIFEST);
    for (const [i, byte] of bytes.entries()) {
      if (/\s/.test(String.fromCharCode(byte))) continue;
      const flipped = Uint8Array.from(bytes);
      flipped[i] = byte ^ 1;
      assert.throws(() => decodeManifest(flipped, 'there'), { code: 'backup_invalid' }, `byte ${i}`);
    }
  });

  it('a backup manifest is rejected if it has an unsafe path or an older or newer format', () => {
    const rejected = (change: object, words: RegExp) =>
      assert.throws(() => decodeManifest(encodeManifest({ ...MANIFEST, ...change }), 'there'), words);
    for (const path of ['../x', '/etc/x', 'a/../../x', 'a//b', '.hidden', '', 'a\\b']) {
      rejected({ files: [{ path, bytes: 1, sha256: 'a'.repeat(64) }] }, /invalid file list/);
    }
    for (const format of [FORMAT - 1, FORMAT + 1])
      rejected({ format }, new RegExp(`has format ${format}, .* only format ${FORMAT}; .* build that created it`));
    assert.throws(() => decodeManifest(Buffer.from('null'), 'there'), { code: 'backup_invalid' });
  });
});

describe('backup write errors', () => {
  it('diskFailure maps ENOSPC to disk_full, and an unrecognized error to the given fallback code', () => {
    const full = diskFailure(
      Object.assign(new Error('ENOSPC: no space left'), { code: 'ENOSPC' }),
      '/b',
      'backup_failed',
    );
    assert.equal(full.code, 'disk_full');
    assert.match(full.message, /not enough disk space for \/b .*free some space or choose another location/);
    assert.equal(diskFailure(new Error('other'), '/b', 'backup_failed').code, 'backup_failed');
  });
});

describe('Raft directory backup and restore', () => {
  let fixture: DiskCluster;
  let dir: string;
  const at = (name: string): string => join(dir, name);
  const backUp = (overrides: Partial<BackupOptions> = {}) =>
    createBackup({ to: at('backup'), database: undefined, raftDir: join(fixture.root, 'a'), env: {}, ...overrides });
  const restore = (overrides: Partial<RestoreBackupOptions> = {}) =>
    restoreBackup({
      ...{ from: at('backup'), only: undefined, raftDir: at('restored'), forceNewCluster: false, env: {} },
      // An unreachable address, because these tests must not use a database.
      database: { connectionString: 'postgresql://nobody@127.0.0.1:1/none' },
      ...overrides,
    });
  beforeEach(() => {
    fixture = new DiskCluster();
    dir = temporaryDirectory('backup');
  });
  afterEach(async () => {
    await fixture.close();
  });
  const createSingleNodeLog = async (): Promise<string[]> => {
    const a = await fixture.start('a', { bootstrap: true });
    await eventually(() => a.node.status().state === 'Leader');
    for (let i = 0; i < 30; i += 1) await a.node.propose(text(`${i}`));
    await fixture.stop('a');
    return appliedTexts(a);
  };

  it('restoreBackup restores a single-node cluster with its identity and log', async () => {
    const before = await createSingleNodeLog();
    const stages: string[] = [];
    const { manifest, bytes } = await backUp({ onProgress: (_, stage) => stages.push(stage.split(':')[0] ?? '') });
    assert.deepEqual([...new Set(stages)].slice(0, 1), ['copying the Raft directory']);
    assert.equal(manifest.raft?.node, 'a');
    assert.deepEqual(manifest.raft?.members, ['a']);
    assert.ok(bytes > 0);
    assert.equal(statSync(at('backup')).mode & 0o777, 0o700);
    await assert.rejects(restore({ peersListed: 3 }), {
      code: 'usage',
      message: /was a single-node cluster .* list 3 coordinators/,
    });
    const { raft } = await restore();
    assert.deepEqual([raft?.previousDataDir, raft?.recovered], [undefined, undefined]);
    const { raft: recorded } = manifest;
    const { identity, lastIndex } = await inspectDirectory(at('restored'));
    assert.deepEqual([identity.clusterId, lastIndex], [recorded?.cluster_id, recorded?.last_index]);
    const again = await fixture.start('a', { dir: at('restored') });
    await eventually(() => again.node.status().state === 'Leader');
    assert.deepEqual(appliedTexts(again), before);
    await again.node.propose(text('more'));
  });

  it('restoreBackup restores a member of a multi-node cluster only as a new cluster', async () => {
    const [a] = await fixture.cluster(['a', 'b', 'c']);
    assert.ok(a);
    await a.node.propose(text('kept'));
    const { clusterId } = a.node.status();
    await fixture.stop('a');
    await backUp();
    await assert.rejects(restore(), (error: Error & { code: string }) => {
      assert.equal(error.code, 'usage');
      assert.match(error.message, /one of 3 .*lacks the votes.*empty directory.*--force-new-cluster/s);
      return true;
    });
    assert.ok(!existsSync(at('restored')));
    const { raft } = await restore({ forceNewCluster: true });
    assert.equal(raft?.recovered?.oldClusterId, clusterId);
    assert.deepEqual(
      readdirSync(at('restored')).sort(),
      ['.gitignore', 'end.mark', 'identity.json', 'log', 'snapshots'].sort(),
    );
    const report = await inspectDirectory(at('restored'));
    assert.notEqual(report.identity.clusterId, clusterId);
    assert.deepEqual([report.generation, report.predecessors], [2, [clusterId]]);
  });

  it('restoreBackup moves an existing corrupt Raft directory aside only if the caller confirms the replacement', async () => {
    await createSingleNodeLog();
    await backUp();
    await restore();
    writeFileSync(join(at('restored'), 'identity.json'), 'damaged');
    await assert.rejects(restore(), { code: 'target_not_empty', field: 'replace-raft-dir' });
    assert.equal(readFileSync(join(at('restored'), 'identity.json'), 'utf8'), 'damaged');
    await assert.rejects(restore({ replaceRaftDir: at('other') }), { code: 'usage', field: 'replace-raft-dir' });
    const { raft } = await restore({ replaceRaftDir: at('restored') });
    assert.equal(readFileSync(join(raft?.previousDataDir ?? '', 'identity.json'), 'utf8'), 'damaged');
    assert.ok((await inspectDirectory(at('restored'))).lastIndex > 0);
  });

  it('restoreBackup does not replace a directory of a later format, whose node may be running', async () => {
    await createSingleNodeLog();
    await backUp();
    await restore();
    await setFormat(at('restored'), 3);
    await assert.rejects(restore({ replaceRaftDir: at('restored') }), { code: 'config_invalid', field: 'raft-dir' });
  });

  it('restoreBackup does not replace the directory of a running node', async () => {
    await createSingleNodeLog();
    await backUp();
    await restore();
    await fixture.start('a', { dir: at('restored') });
    await assert.rejects(restore({ replaceRaftDir: at('restored') }), { code: 'already_running', field: 'raft-dir' });
  });

  it('restoreBackup does not replace the directory of a node that starts during the restore', async (t) => {
    await createSingleNodeLog();
    await backUp();
    await restore();
    // Simulate a node that starts during the restore: lock the directory before the first file is copied.
    let started: Promise<LockedDirectory> | undefined;
    const { copyFile } = fs;
    const copying = t.mock.method(fs, 'copyFile', async (from: string, to: string) => {
      started ??= lockDirectory(at('restored'));
      await started;
      await copyFile(from, to);
    });
    syncBuiltinESMExports();
    t.after(() => {
      copying.mock.restore();
      syncBuiltinESMExports();
    });
    const work = restore({ replaceRaftDir: at('restored') });
    await assert.rejects(work, {
      code: 'restore_failed',
      message: /a running coordinator is using .*; stop the coordinator/,
    });
    await (await started)?.release();
    assert.ok((await inspectDirectory(at('restored'))).lastIndex > 0, 'the original data must remain in place');
  });

  it('restore rejects a missing or invalid destination, a missing backup, and --only database for a Raft-only backup', async () => {
    await createSingleNodeLog();
    await backUp();
    await assert.rejects(restore({ raftDir: undefined }), { code: 'usage', field: 'raft-dir' });
    await assert.rejects(restore({ only: 'database' }), { code: 'usage', field: 'only' });
    await assert.rejects(restore({ expected: { database: true, raft: true } }), { code: 'usage', field: 'from' });
    writeFileSync(at('file'), '');
    await assert.rejects(restore({ raftDir: at('file') }), { code: 'file_invalid', field: 'raft-dir' });
    await assert.rejects(restore({ from: at('nowhere') }), { code: 'backup_invalid', field: 'from' });
  });

  it('restoreBackup rejects a corrupt, resized or missing backup file without creating the destination', async () => {
    await createSingleNodeLog();
    const { manifest } = await backUp();
    const file = manifest.files.find(({ bytes }) => bytes > 0)?.path ?? '';
    const path = join(at('backup'), file);
    const original = readFileSync(path);
    const flipped = Uint8Array.from(original);
    flipped[flipped.length >> 1] = (flipped[flipped.length >> 1] ?? 0) ^ 1;
    for (const damaged of [flipped, original.subarray(0, -1), Buffer.concat([original, Buffer.of(0)])]) {
      writeFileSync(path, damaged);
      await assert.rejects(
        restore(),
        (error: ZkraftError) => error.code === 'backup_invalid' && error.message.includes(file),
      );
    }
    rmSync(path);
    await assert.rejects(restore(), { code: 'backup_invalid' });
    writeFileSync(path, original);
    rmSync(join(at('backup'), 'manifest.json'));
    await assert.rejects(restore(), (error: Error) => /manifest\.json, so .* was interrupted/.test(error.message));
    assert.ok(!existsSync(at('restored')));
  });

  it('createBackup requires a new or empty backup directory, and removes partial output on failure', async () => {
    await createSingleNodeLog();
    mkdirSync(at('backup'));
    const signal = AbortSignal.abort(new ZkraftError('cancelled', 'interrupted'));
    await assert.rejects(backUp({ signal }), { code: 'cancelled' });
    assert.deepEqual(readdirSync(at('backup')), [], 'a pre-existing directory must be emptied, not removed');
    // What `rm -r backup/*` leaves of an earlier backup.
    writeFileSync(join(at('backup'), '.gitignore'), '*\n');
    await assert.rejects(backUp({ signal }), { code: 'cancelled' });
    assert.deepEqual(readdirSync(at('backup')), ['.gitignore']);
    await backUp();
    await assert.rejects(backUp(), { code: 'file_exists', field: 'to' });
    await assert.rejects(backUp({ to: at('cancelled'), signal }), { code: 'cancelled' });
    assert.ok(!existsSync(at('cancelled')));
    await assert.rejects(backUp({ to: at('cancelled'), raftDir: at('nothing') }), { code: 'config_invalid' });
    assert.ok(!existsSync(at('cancelled')));
  });

  it('createBackup refuses to copy the Raft directory of a running node and leaves no files', async () => {
    await fixture.start('a', { bootstrap: true });
    await assert.rejects(backUp(), { code: 'already_running', field: 'raft-dir' });
    assert.ok(!existsSync(at('backup')));
  });
});
