/** A module preloaded into gateways (`NODE_OPTIONS=--import`), so that webhook retries finish within a scenario. */
import '../support/unbundled.ts';
import { NOTIFICATION_LIMITS } from '../../src/gateway/options.ts';

NOTIFICATION_LIMITS.retryDelayMs = 1_000;
