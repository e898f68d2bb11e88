/** A module preloaded into coordinators (`NODE_OPTIONS=--import`), so that frequent injected faults fail no task. */
import '../unbundled.ts';
import { LIMITS } from '../../../src/coordinator/options.ts';

LIMITS.maxAttempts = 100;
