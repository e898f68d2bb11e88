/**
 * Configures fast-check with a fixed seed, so that every run generates the same test cases. The long test tier instead
 * uses a new seed for each run.
 */
import fc from 'fast-check';
import { FULL_SIZE } from './scale.ts';

if (!FULL_SIZE) fc.configureGlobal({ seed: 1 });

export { fc };
