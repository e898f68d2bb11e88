/** Lays out the HTML reports in Chromium. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { reportHtml } from '../../bench/index.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';

const RESULTS = join(PACKAGE_ROOT, 'bench/results');

it('every figure of every saved report is in view on a phone', { skip: skipWithoutBrowser }, async () => {
  await using browser = await launchBrowser();
  const page = await browser.newPage({ viewport: { width: 390, height: 800 } });
  for (const file of readdirSync(RESULTS).filter((name) => name.endsWith('.json'))) {
    await page.setContent(reportHtml(JSON.parse(readFileSync(join(RESULTS, file), 'utf8'))));
    const scrolling = await page
      .locator('html, section:has(table)')
      .evaluateAll((elements) => elements.filter((each) => each.scrollWidth > each.clientWidth).length);
    assert.equal(scrolling, 0, file);
  }
});
