/** Builds each release from the history, makes networks with it, and starts this build in their directories. */
import assert from 'node:assert/strict';
import { after, describe, test } from 'node:test';
import { VERSION } from '../../src/common/index.ts';
import { closeSnarkjs } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { checkNetwork } from './checks.ts';
import { releases } from './data-set.ts';
import type { Site } from './network.ts';
import { recordNetwork } from './record-network.ts';
import { buildCommit, RELEASE_COMMITS, skipWithoutCommit } from './releases.ts';

after(closeSnarkjs);

test('releases.ts has the commit of every earlier version that has a data set', () => {
  assert.deepEqual(
    releases().filter((version) => version !== VERSION && !(version in RELEASE_COMMITS)),
    [],
  );
});

for (const [version, commit] of Object.entries(RELEASE_COMMITS)) {
  describe(`an upgrade from ${version}`, { skip: skipWithoutCommit(commit) }, () => {
    const parent = temporaryDirectory('upgrade');
    for (const kind of ['server', 'embedded', 'cluster'] as const) {
      let site: Site;
      describe(`the ${kind} network of ${version}`, () => {
        checkNetwork(kind, async () => {
          site = await recordNetwork({ version, root: await buildCommit(commit) }, kind, parent);
          return site;
        });
      });
      if (kind === 'embedded') continue;
      describe(`the backup of the ${kind} network of ${version}`, () => {
        checkNetwork('backup', async () => ({ ...site, kind: 'backup' }));
      });
    }
  });
}
