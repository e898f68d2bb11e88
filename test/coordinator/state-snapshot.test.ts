/** Tests that a large snapshot is encoded and decoded in pieces. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  apply,
  type CommandBody,
  type CoordinatorState,
  captureState,
  createState,
  decodeState,
  decodeStateInSteps,
  encodeState,
  liveLease,
  STATE_VERSION,
  setWorker,
  type Worker,
} from '../../src/coordinator/state/index.ts';
import { chunkOf } from './commands-arbitrary.ts';
import { completionOf } from './completion.ts';

const MIB = 2 ** 20;
/** Text that a decoder could take for the end of a string, a list or an item. */
const AWKWARD = '"},{]\\é\\"[,\\';

const run = (state: CoordinatorState, body: CommandBody): void =>
  void apply(state, { ...body, nowMs: 1_000 }, state.index + 1);

/** Returns a state with 4,000 leased tasks. */
function busyState(): CoordinatorState {
  const state = createState();
  const worker = { id: 'w', identity: 'w', sessionId: 1, slots: 100, chunkMax: 100, backends: ['wasm'], host: AWKWARD };
  setWorker(state, 'w', worker as unknown as Worker);
  const retry = { attemptsMax: 3, backoffBaseMs: 1_000, backoffCapMs: 1_500 };
  for (let chunk = 0; chunk < 40; chunk += 1) {
    const ids = Array.from({ length: 100 }, (_, i) => `${chunk} ${i} ${AWKWARD.repeat(6)}`);
    run(state, { ...chunkOf(ids), retry, workerId: 'w', sessionId: 1 });
  }
  assert.equal(state.tasks.size, 4_000);
  return state;
}

test('the pieces of a snapshot are small, form plain JSON, and do not show later commands', () => {
  const state = busyState();
  const before = structuredClone(state);
  const pieces: Uint8Array[] = [];
  const tasks = [...state.tasks.values()];
  for (const piece of captureState(state)) {
    pieces.push(piece);
    run(state, completionOf(liveLease(tasks.pop()) ?? assert.fail()));
    run(state, { kind: 'projected', upto: state.index });
  }
  assert.ok(pieces.length > 3 && pieces.every(({ length }) => length < MIB));
  const bytes = Buffer.concat(pieces);
  assert.ok(JSON.stringify(JSON.parse(bytes.toString())) === bytes.toString());
  assert.deepEqual(decodeState(bytes), before);
});

test('each step of decoding parses a small part of a snapshot', (t) => {
  const state = busyState();
  const steps = decodeStateInSteps(encodeState(state), STATE_VERSION);
  const parse = t.mock.method(JSON, 'parse');
  for (let isDone = false; !isDone; parse.mock.resetCalls()) {
    isDone = steps.next().done === true;
    assert.ok(parse.mock.calls.reduce((sum, call) => sum + call.arguments[0].length, 0) < MIB);
  }
});

test('a large snapshot that is cut short or has more text after its end is refused', () => {
  const bytes = Buffer.from(encodeState(busyState()));
  const afterItem = bytes.indexOf('},{"spec"', MIB) + 2;
  for (const damaged of [bytes.subarray(0, -1), bytes.subarray(0, afterItem), Buffer.concat([bytes, bytes])]) {
    assert.throws(() => decodeState(damaged), { code: 'upgrade_needed' });
  }
});
