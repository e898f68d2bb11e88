/** Finds and launches Chromium for browser tests. */
import { existsSync } from 'node:fs';
import { type Browser, chromium } from 'playwright-core';

const candidates = [process.env.CHROMIUM, '/usr/bin/chromium', '/usr/bin/chromium-browser', '/usr/bin/google-chrome'];
const executablePath = candidates.find((path) => path !== undefined && existsSync(path));
const isRequired = process.env.CI === 'true';

/** The `skip` option for browser tests. In CI a missing browser fails the test instead of skipping it. */
export const skipWithoutBrowser =
  executablePath || isRequired ? false : 'Chromium was not found; install it or set CHROMIUM to its path';

export async function launchBrowser(gpuFlags = ['--disable-gpu']): Promise<Browser> {
  if (!executablePath) throw new Error('Chromium is required in CI; run apt-get install chromium');
  return await chromium.launch({
    executablePath,
    args: [
      '--no-sandbox',
      ...gpuFlags,
      '--disable-quic',
      '--no-first-run',
      '--disable-background-networking',
      '--disable-component-update',
      '--disable-sync',
    ],
  });
}
