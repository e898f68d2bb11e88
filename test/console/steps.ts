/** Runs steps that share one tab and one real cluster. */
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { type Client, createClient } from '../../src/client/index.ts';
import { launchBrowser } from '../support/chromium.ts';
import { RELAXED_TIMEOUTS, withNetwork } from '../support/network/network.ts';
import { Tab } from './tab.ts';

export type Step = (tab: Tab, client: Client) => Promise<void>;

/** Runs each step as a subtest with its title, and stops at the first that fails. */
export async function runSteps(t: TestContext, steps: Record<string, Step>, timezoneId?: string): Promise<void> {
  const options = {
    report: (line: string) => t.diagnostic(line),
    coordinators: { ...RELAXED_TIMEOUTS, 'logging-level': 'info' },
    workers: { 'zkp-backend': 'wasm' },
  };
  await withNetwork(options, async ({ gatewayUrl: url }) => {
    const browser = await launchBrowser();
    try {
      const tab = await Tab.open(browser, url, timezoneId);
      for (const [title, step] of Object.entries(steps)) {
        let hasPassed = false;
        await t.test(title, async () => {
          await step(tab, createClient({ url }));
          // The browser logs each refused request.
          assert.deepEqual(
            tab.errors.filter((text) => !text.startsWith('Failed to load resource')),
            [],
          );
          hasPassed = true;
        });
        assert.ok(hasPassed, `a step failed; the page shows:\n${await tab.page.locator('body').innerText()}`);
      }
    } finally {
      await browser.close();
    }
    return {};
  });
}
