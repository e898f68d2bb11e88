import { describe } from 'node:test';
import { Application } from '../package/application.ts';
import { putEmbeddedDatabase } from '../support/postgres.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { testQuickStart } from './quick-start.ts';

describe('the README', () => {
  const app = new Application();
  testQuickStart(app, async () => {
    await app.link([]);
    await putMerkleKeys(app.path('.zkraft/artifacts'), [8]);
    await putEmbeddedDatabase(app.path('.zkraft/postgres'));
  });
});
