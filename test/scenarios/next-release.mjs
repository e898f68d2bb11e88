/**
 * Simulates the next release when preloaded into a coordinator (`NODE_OPTIONS=--import`). That release supports the
 * next version of the replicated state, and quarantining a worker proposes a new state machine command, `worker_change`.
 *
 * The compiled modules are patched as they load, so production code needs no test hook. A pattern that no longer
 * matches is an error, so the scenario cannot silently run two identical releases.
 */
import '../support/unbundled.js';
import { register } from 'node:module';

const HOOKS = `
const CHANGES = {
  'state/versions.js': [
    ['export const STATE_VERSION = ', 'export const STATE_VERSION = 1 + '],
    ['const INTRODUCED_IN = {', 'const INTRODUCED_IN = { worker_change: STATE_VERSION,'],
  ],
  'state/commands.js': [
    ['    worker_state: (', '    worker_change: ({ workerId, to }) => isString(workerId) && WORKER_STATES.includes(to),\\n    worker_state: ('],
  ],
  'state/apply.js': [["        case 'worker_state':", "        case 'worker_change':\\n        case 'worker_state':"]],
  'worker-admin.js': [["kind: 'worker_state'", "kind: 'worker_change'"]],
};

export async function load(url, context, next) {
  const loaded = await next(url, context);
  const [, changes] = Object.entries(CHANGES).find(([path]) => url.endsWith('/dist/src/coordinator/' + path)) ?? [];
  if (changes === undefined) return loaded;
  let source = String(loaded.source);
  for (const [pattern, replacement] of changes) {
    if (source.split(pattern).length !== 2) throw new Error(url + ' must contain exactly one occurrence of: ' + pattern);
    source = source.replace(pattern, replacement);
  }
  return { ...loaded, source };
}
`;

register(`data:text/javascript,${encodeURIComponent(HOOKS)}`);
