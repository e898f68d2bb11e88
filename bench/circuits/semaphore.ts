/** The files of the Semaphore v4 circuit, for benchmarks, tests and examples. */
import type { PublishedKey } from './npm-package.ts';

export const SEMAPHORE_DEPTH = 20;

/** The key from the Semaphore v4 ceremony (MIT licence). */
export const SEMAPHORE_KEY: PublishedKey = {
  name: '@zk-kit/semaphore-artifacts',
  version: '4.13.0',
  sha512: 'UgFQkcwI63XT1Xk8fkUYMNfcuR85LiSL3Of9XLsyMLflHkiwXP9D1WC8hnpD8Tp2HoAMJ/mCv7ZMlU7TC0mvdQ==',
  zkey: `semaphore-${SEMAPHORE_DEPTH}.zkey`,
  wasm: `semaphore-${SEMAPHORE_DEPTH}.wasm`,
};
