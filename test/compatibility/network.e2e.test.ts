/** Opens the networks of each release's data set with this build. The small size has only the first embedded database. */
import assert from 'node:assert/strict';
import { cpSync, existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { STATE_VERSION } from '../../src/coordinator/state/index.ts';
import { migrate } from '../../src/store/index.ts';
import { until } from '../support/polling.ts';
import { scaled } from '../support/scale.ts';
import { closeSnarkjs, loadSnarkjs } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { unpack } from './archive.ts';
import { checkNetwork, type Opened } from './checks.ts';
import { ARCHIVED_KINDS, BACKUP_FILE, DATA, releases } from './data-set.ts';

const NEXT_RELEASE = new URL('../scenarios/next-release.mjs', import.meta.url).href;
const LATER_KINDS = scaled<readonly ('cluster' | 'embedded')[]>(['cluster'], ARCHIVED_KINDS);
const IN_ORDER = { concurrency: 1 };

function checkNextRelease(opened: Opened): void {
  it('proves from its trees after an upgrade to a simulated next schema and state version', async () => {
    const { network } = opened;
    await network.stop();
    const databaseUrl = network.databaseEnv.DATABASE_URL as string;
    const dir = temporaryDirectory('next-sql');
    cpSync(join(PACKAGE_ROOT, 'src/store/migrations/sql'), dir, { recursive: true });
    const { latest } = await migrate(databaseUrl, 'status');
    const file = join(dir, `${String(latest + 1).padStart(4, '0')}_notes`);
    writeFileSync(`${file}.up.sql`, `-- compatible from: ${latest}\nALTER TABLE tasks ADD note text;`);
    writeFileSync(`${file}.down.sql`, 'ALTER TABLE tasks DROP note;');
    assert.equal((await migrate(databaseUrl, 'up', { dir })).current, latest + 1);
    await network.start();
    const coordinator = await network.startProving({ NODE_OPTIONS: `--import ${NEXT_RELEASE}` });
    await until(async () => {
      const health = (await (await fetch(`${coordinator.ready.http}/health`)).json()) as { state_version?: number };
      return health.state_version === STATE_VERSION + 1;
    });
    const request = { tree_id: 'members', leaf_index: 1, external_hash: '99' };
    await network.proofs((await network.call('POST tasks/merkle', request)).task_id);
  });
}

// Concurrent first uses would each start threads, of which `closeSnarkjs` stops only the last.
before(async () => (await loadSnarkjs()).curves.getCurveFromName('bn128'));
after(closeSnarkjs);

// A network spends much of its time waiting for its services to start and stop.
describe('the data sets', { concurrency: 3 }, () => {
  for (const release of releases()) {
    const isFirst = release === releases()[0];
    for (const kind of isFirst ? ARCHIVED_KINDS : LATER_KINDS) {
      describe(`the ${kind} network of ${release}`, IN_ORDER, () => {
        checkNetwork(kind, () => unpack(release, kind));
      });
    }
    if (!existsSync(join(DATA, release, BACKUP_FILE))) continue;
    describe(`the backup of ${release} [mutant:renamed-stored-field]`, IN_ORDER, () => {
      const opened = checkNetwork('backup', () => unpack(release, 'backup'));
      if (isFirst) checkNextRelease(opened);
    });
  }
});
