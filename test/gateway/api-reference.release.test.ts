/** Tests the API reference at /docs in Chromium. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sha256Hex } from '../../src/common/index.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';
import { withGateway } from './support.ts';

test('/docs sends authenticated requests, with no errors and no other origin', { skip: skipWithoutBrowser }, (t) =>
  withGateway(
    { authentication: { mode: 'keys', keys: [{ name: 'ann', sha256: sha256Hex('key') }] } },
    async (fixture) => {
      const browser = await launchBrowser();
      t.after(() => browser.close());
      const page = await browser.newPage();
      page.setDefaultTimeout(180_000);
      const problems: string[] = [];
      page.on('console', (message) => message.type() === 'error' && problems.push(message.text()));
      page.on('pageerror', (error) => problems.push(error.message));
      page.on(
        'request',
        (request) => new URL(request.url()).origin === fixture.gateway.url || problems.push(request.url()),
      );

      await page.goto(`${fixture.gateway.url}/docs#/monitoring/getIdentity`);
      await page.locator('.auth-wrapper .authorize').click();
      await page.locator('.modal-ux input').fill('key');
      await page.locator('.modal-ux .authorize').click();
      await page.locator('.modal-ux .btn-done').click();
      await page.locator('.execute').click();
      assert.match(await page.locator('.live-responses-table').innerText(), /"owner": "ann"/);

      const submission = page.locator('.opblock-post').first();
      await submission.locator('.opblock-summary-control').click();
      await submission.locator('.execute').click();
      assert.match(
        await submission.locator('.live-responses-table').innerText(),
        /"task_id"/,
        'the example is rejected',
      );

      const list = page.locator('#operations-tasks-listTasks');
      await list.locator('.opblock-summary-control').click();
      await list.locator('.execute').click();
      assert.match(await list.locator('.live-responses-table').innerText(), /"task_id"/, 'the default filter matches');
      assert.deepEqual(problems, []);
      await browser.close();
    },
  ),
);
