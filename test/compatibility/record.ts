/** `npm run gen:data`: records the data set of this version, unless the version is released. See README.md. */
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { brotliCompressSync, constants } from 'node:zlib';
import { PACKAGE_ROOT, VERSION } from '../../src/common/index.ts';
import { MAJOR_MIN } from '../../src/deploy/postgres-programs.ts';
import { chooseAccount } from '../../src/dev/postgres/account.ts';
import { findBinaries } from '../../src/dev/postgres/binaries.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { pack } from './archive.ts';
import { ARCHIVED_KINDS, DATA, LOG_FILE, NETWORKS_FILE } from './data-set.ts';
import { recordLogs } from './record-logs.ts';
import { recordNetwork } from './record-network.ts';
import { RELEASE_COMMITS } from './releases.ts';

assert.ok(
  !(VERSION in RELEASE_COMMITS),
  `${VERSION} is released, so its data set must never change; raise the version first`,
);
// A dump can be restored only to the same or a later major version.
const { major } = findBinaries({ account: chooseAccount(undefined), dataMajor: undefined });
assert.equal(major, MAJOR_MIN, `the data set needs PostgreSQL ${MAJOR_MIN}: see "Other versions" in CONTRIBUTING.md`);

const parent = temporaryDirectory('data-set');
for (const kind of ARCHIVED_KINDS) await recordNetwork({ version: VERSION, root: PACKAGE_ROOT }, kind, parent);
const networks = pack(parent);
const logs = brotliCompressSync(JSON.stringify(recordLogs()), { params: { [constants.BROTLI_PARAM_QUALITY]: 9 } });
const out = join(DATA, VERSION);
mkdirSync(out, { recursive: true });
writeFileSync(join(out, NETWORKS_FILE), networks);
writeFileSync(join(out, LOG_FILE), logs);
console.log(`Wrote ${out}`);
