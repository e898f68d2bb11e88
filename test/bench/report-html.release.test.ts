/** Lays out the HTML reports in Chromium. Set ZKRAFT_SCREENSHOTS to a directory to keep each first screen. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { costFigures, costText } from '../../bench/harness/cost.ts';
import { type Findings, figuresOf } from '../../bench/harness/report.ts';
import { estimateOf } from '../../bench/harness/statistics.ts';
import { type Report, reportHtml } from '../../bench/index.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';

const RESULTS = join(PACKAGE_ROOT, 'bench/results');
const SCREENS = [
  { width: 1280, height: 720 },
  { width: 390, height: 844 },
];

const reportOf = (bench: string, findings: Omit<Findings, 'notes'>): Report => ({
  bench,
  date: '2001-02-03T04:05:06.000Z',
  machine: { cpu: 'Intel(R) Xeon(R) Processor @ 2.00GHz', cores: 2, memory_gb: 8, platform: 'linux-x64' },
  node: '20.0.0',
  notes: [],
  ...findings,
});

const around = (value: number): number[] => [0.96 * value, value, 1.04 * value];
const costRow = (name: string, rate: number) => ({ name, figures: costFigures(around(rate), 2) });
const costAnswer = (subject: string, rate: number) => ({
  subject,
  figure: costText(costRow('', rate).figures, 'host'),
});
const CIRCUITS = ['merkle-20', 'semaphore-20', 'sha256', 'rsa'];

/** Reports with as much on their first screen as the benchmarks usually put there. */
const FULL_REPORTS = [
  reportOf('worker', {
    answers: [
      costAnswer('random leaves (merkle-20)', 7.8),
      costAnswer('adjacent leaves (merkle-20)', 14),
      { subject: 'AVX-512', figure: '2.1 (1.9 to 2.3) times as fast as the default' },
      { subject: 'AVX-512', figure: '1.4 (1.3 to 1.5) times as fast as AVX2' },
      { subject: 'AVX2', figure: '1.5 (1.3 to 1.7) times as fast as the default' },
      { subject: '1 thread', figure: '1.9 (1.8 to 2.1) times as slow as the default' },
    ],
    command: 'zkraft worker --zkp-kernel=native',
    warnings: ['other processes used up to 40% of the CPUs. Repeat the run on an idle machine.'],
    results: [
      {
        title: 'cost of a million proofs',
        params: { threads: 2 },
        rows: [
          costRow('random leaves', 7.8),
          costRow('adjacent leaves', 14),
          costRow('random leaves, AVX2', 11.7),
          costRow('random leaves, 1 thread', 4.1),
        ],
      },
    ],
  }),
  reportOf('circuits', {
    answers: CIRCUITS.flatMap((circuit) =>
      ['warm task', 'first call'].map((measure) => ({
        subject: `${measure} of ${circuit}`,
        figure: 'zkraft is 10 (9 to 12) times as fast as snarkjs 0.7.6',
      })),
    ),
    results: [
      {
        title: 'summary',
        params: {},
        rows: CIRCUITS.flatMap((circuit, i) =>
          ['zkraft (fma2)', 'snarkjs 0.7.6'].map((prover, slow) => ({
            name: `${circuit}, ${prover}`,
            baseline: slow === 1,
            figures: figuresOf('warm_task_ms', estimateOf(around(130 * 2 ** i * 10 ** slow))),
          })),
        ),
      },
    ],
  }),
];

/** The answers of these saved reports cannot all fit on one screen with the chart, so only the first ones must. */
const LONG_REPORTS = ['browser-others.json', 'circuits.json'];

it('the answers and the chart are on the first screen, and nothing scrolls sideways', {
  skip: skipWithoutBrowser,
}, async () => {
  const files = readdirSync(RESULTS).filter((name) => name.endsWith('.json'));
  const saved = files.map((file): Report => JSON.parse(readFileSync(join(RESULTS, file), 'utf8')));
  const long = LONG_REPORTS.map((file) => saved[files.indexOf(file)]);
  await using browser = await launchBrowser();
  for (const viewport of SCREENS) {
    const page = await browser.newPage({ viewport });
    for (const [i, report] of [...FULL_REPORTS, ...saved].entries()) {
      const name = `report-${i}-${report.bench}-${viewport.width}`;
      await page.setContent(reportHtml(report));
      const screenshots = process.env.ZKRAFT_SCREENSHOTS;
      if (screenshots) await page.screenshot({ path: join(screenshots, `${name}.png`) });
      for (const selector of [long.includes(report) ? 'section:first-child dl' : 'dl', 'figure']) {
        const box = await page.locator(selector).boundingBox();
        assert.ok(box && box.y + box.height <= viewport.height, `${name}: ${selector} is at ${JSON.stringify(box)}`);
      }
      assert.equal(await page.locator('dd:not(:has(code))').count(), report.answers.length, name);
      const scrolling = await page
        .locator('html, section, figure')
        .evaluateAll((elements) => elements.filter((each) => each.scrollWidth > each.clientWidth).length);
      assert.equal(scrolling, 0, name);
    }
  }
});
