import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { readCircuitLog } from '../../../src/prover/validation/circuit-log.ts';
import { cachedCompile } from '../../support/compiled-circuits.ts';

describe('circuit log output', () => {
  it('readCircuitLog limits the output of a circuit that logs forever, removes control characters, and can be cancelled', async () => {
    const text = 'template T() { signal input a; while (a != 0) { log("\\1b[2J", a); } } component main = T();';
    const stop = new AbortController();
    const lines: string[] = [];
    const onLine = (line: string) => lines.push(line) > 100_000 && stop.abort();
    const { wasm } = await cachedCompile({ text });
    await assert.rejects(readCircuitLog(wasm, { a: 1 }, { onLine, signal: stop.signal }), { code: 'cancelled' });
    assert.deepEqual([...new Set(lines)], ['?[2J 1', '(further log() output is omitted)']);
  });
});
