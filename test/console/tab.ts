/** A browser tab that records the console's errors, and checks the accessibility and the layout of its views. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import type { Browser, Locator, Page } from 'playwright-core';
import { until } from '../scenarios/probes.ts';
import { scaled } from '../support/scale.ts';

export const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');
/** Returns the serious and critical findings of axe-core, and the number of pixels by which the page is too wide. */
export const INSPECT = `axe.run({ resultTypes: ['violations'], preload: false }).then(({ violations }) => ({
  findings: violations
    .filter(({ impact }) => impact === 'serious' || impact === 'critical')
    .flatMap(({ id, nodes }) => nodes.map(({ html }) => id + ': ' + html)),
  overflow: document.documentElement.scrollWidth - document.documentElement.clientWidth,
}))`;

/** Returns the placeholders that are wider than their fields, and the figures that wrap or leave their tiles. */
const CUT_TEXTS = `[...document.querySelectorAll('input[placeholder], .figures dd')].flatMap((element) => {
  const { fontWeight, fontSize, fontFamily, letterSpacing, paddingLeft, paddingRight } = getComputedStyle(element);
  const font = [fontWeight, fontSize, fontFamily].join(' ');
  const context = Object.assign(document.createElement('canvas').getContext('2d'), { font, letterSpacing });
  const text = element.placeholder ?? element.textContent;
  // A search field reserves room for its clear button.
  const reserved = parseFloat(paddingLeft) + parseFloat(paddingRight) + (element.type === 'search' ? 16 : 0);
  return context.measureText(text).width > element.clientWidth - reserved + 1 ? [text] : [];
})`;

export const VIEWPORTS = {
  desktop: { width: 1360, height: 800 },
  laptop: { width: 1024, height: 768 },
  phone: { width: 375, height: 740 },
};
type Display = readonly [keyof typeof VIEWPORTS, 'light' | 'dark'];
const ALL_DISPLAYS: readonly Display[] = [
  ['phone', 'dark'],
  ['phone', 'light'],
  ['laptop', 'light'],
  ['desktop', 'dark'],
  ['desktop', 'light'],
];
/** The inspections of the small test. Each takes seconds, so only the full-size test inspects every view and display. */
const SAMPLED_DISPLAYS: Readonly<Record<string, Display[]>> = {
  tree: [['phone', 'dark']],
  task: [['desktop', 'dark']],
  'present-key': [['phone', 'light']],
  'member-by-row': [['phone', 'light']],
  selection: [['phone', 'dark']],
  'ended-workers': [['phone', 'dark']],
  overview: [['phone', 'light']],
  timings: [
    ['phone', 'dark'],
    ['laptop', 'light'],
  ],
  'long-rows': [
    ['phone', 'light'],
    ['laptop', 'dark'],
  ],
};
export const HANG_TIMEOUT_MS = scaled(120_000, 600_000);

export class Tab {
  readonly page: Page;
  /** Uncaught exceptions and logged errors, which include failed requests and violations of the security policy. */
  readonly errors: string[] = [];
  /** Number of times that the tab has loaded a document. */
  loads = 0;

  private constructor(page: Page) {
    this.page = page;
    page.setDefaultTimeout(HANG_TIMEOUT_MS);
    page.on('pageerror', (error) => this.errors.push(String(error)));
    page.on('console', (message) => message.type() === 'error' && this.errors.push(message.text()));
    page.on('load', () => this.loads++);
  }

  static async open(browser: Browser, url: string, timezoneId?: string): Promise<Tab> {
    const tab = new Tab(await browser.newPage({ viewport: VIEWPORTS.desktop, reducedMotion: 'reduce', timezoneId }));
    await tab.page.goto(url);
    return tab;
  }

  /**
   * Locates the dialog if one is open, and otherwise the page. One selector covers both cases, because a dialog can close
   * while Playwright waits for an element.
   */
  #front(): Locator {
    return this.page.locator('dialog, body:not(:has(dialog))');
  }

  button(name: string): Locator {
    return this.#front().getByRole('button', { name, exact: true });
  }

  click(name: string): Promise<void> {
    return this.button(name).click();
  }

  follow(name: string): Promise<void> {
    return this.page.getByRole('link', { name, exact: true }).first().click();
  }

  async choose(field: string, label: string): Promise<void> {
    await this.#front().getByRole('combobox', { name: field, exact: true }).selectOption({ label });
  }

  /** Goes to a path of the console without loading a document. */
  async visit(path: string): Promise<void> {
    await this.page.evaluate(`location.hash = '${path}'`);
  }

  /** Passes the body of each API response through `rewrite`, until `stopRewriting` is called. */
  async rewriteResponses(rewrite: (body: string) => string): Promise<void> {
    await this.page.route('**/api/v1/**', async (route) => {
      const response = await route.fetch();
      await route.fulfill({ response, body: rewrite(await response.text()) });
    });
  }

  /** Removes all routes. Playwright then lets pending requests continue, so their handlers can no longer answer them. */
  stopRewriting(): Promise<void> {
    return this.page.unrouteAll({ behavior: 'ignoreErrors' });
  }

  /** Presses Escape, and waits until the console has aborted the append that a route holds back. */
  async escapeImport(): Promise<void> {
    const aborted = this.page.waitForEvent('requestfailed', (request) => request.method() === 'POST');
    await Promise.all([aborted, this.page.keyboard.press('Escape')]);
  }

  /** Waits until `text` is visible. */
  see(text: string | RegExp, within: Locator | Page = this.page): Promise<void> {
    return within.getByText(text).filter({ visible: true }).first().waitFor();
  }

  card(name: string): Locator {
    return this.page.getByRole('region', { name, exact: true });
  }

  /** Clicks a button and returns the text of the file that the browser saves. */
  async download(name: string): Promise<string> {
    const [download] = await Promise.all([this.page.waitForEvent('download'), this.click(name)]);
    return await readFile(await download.path(), 'utf8');
  }

  /** Clicks a button, saves the file in `directory` under the name that the console gives it, and returns that name. */
  async save(name: string, directory: string): Promise<string> {
    const [download] = await Promise.all([this.page.waitForEvent('download'), this.click(name)]);
    await download.saveAs(join(directory, download.suggestedFilename()));
    return download.suggestedFilename();
  }

  /** Returns the text of the element that has the keyboard focus. */
  focused(): Promise<string> {
    return this.page.evaluate('document.activeElement.textContent.slice(0, 100)');
  }

  /** Waits until an element with `text` has the focus, and asserts that all of it is in view. */
  async seeFocused(text: RegExp): Promise<void> {
    const isShown = `document.activeElement !== document.body && ${text}.test(document.activeElement.innerText)`;
    await until(`${text} has the focus`, () => this.page.evaluate<boolean>(isShown), HANG_TIMEOUT_MS, 50);
    const inner = await this.page.locator(':focus').boundingBox();
    const outer = await this.page.getByRole('dialog').boundingBox();
    assert.ok(inner && outer && inner.y >= outer.y && inner.y + inner.height <= outer.y + outer.height);
  }

  /** Asserts that placeholders and figures fit on one line, from a phone to a desktop. */
  async assertTextFits(): Promise<void> {
    for (const width of [390, 700, 1030, VIEWPORTS.desktop.width]) {
      await this.page.setViewportSize({ ...VIEWPORTS.desktop, width });
      assert.deepEqual({ width, cut: await this.page.evaluate(CUT_TEXTS) }, { width, cut: [] });
    }
  }

  /** Drops a file on the element that contains `text`. */
  async drop(text: string, name: string, content: string): Promise<void> {
    const dataTransfer = await this.page.evaluateHandle(`(() => {
      const transfer = new DataTransfer();
      transfer.items.add(new File([${JSON.stringify(content)}], ${JSON.stringify(name)}));
      return transfer;
    })()`);
    await this.page.getByText(text).dispatchEvent('drop', { dataTransfer });
  }

  /**
   * Asserts that the current view has no serious axe-core finding and needs no horizontal scrolling. If
   * ZKRAFT_SCREENSHOTS names a directory, saves screenshots there.
   */
  async inspect(view: string): Promise<void> {
    const { page } = this;
    await page.getByText('Loading…').first().waitFor({ state: 'hidden' });
    if (await page.evaluate(`typeof axe === 'undefined'`)) await page.evaluate(AXE);
    for (const [width, colorScheme] of scaled(SAMPLED_DISPLAYS[view] ?? [], ALL_DISPLAYS)) {
      const name = `${view}-${width}-${colorScheme}`;
      await page.setViewportSize(VIEWPORTS[width]);
      await page.emulateMedia({ colorScheme });
      await page.locator(`html[data-theme=${colorScheme}]`).waitFor();
      // Wait for two frames, in which the charts adapt to a new width. Unlike `evaluate`, this wait has a timeout.
      await (await page.waitForSelector('body')).waitForElementState('stable');
      const directory = process.env.ZKRAFT_SCREENSHOTS;
      const fullPage = (await page.getByRole('dialog').count()) === 0;
      if (directory) await page.screenshot({ path: join(directory, `${name}.png`), fullPage });
      assert.deepEqual({ name, ...(await page.evaluate<object>(INSPECT)) }, { name, findings: [], overflow: 0 });
    }
    await page.setViewportSize(VIEWPORTS.desktop);
  }
}
