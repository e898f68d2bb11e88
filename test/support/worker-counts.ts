import assert from 'node:assert/strict';

/** Omits the counts of workers that have loaded a circuit. They describe a moment, and are not stored data. */
export const withoutCounts = (value: unknown): unknown =>
  JSON.parse(JSON.stringify(value), (key, field) =>
    key === 'preload' || key === 'workers_loaded' ? undefined : field,
  );

/** Compares circuits or their versions, apart from the counts of workers, which the leader can update at any time. */
export function assertSameCircuit(actual: object | undefined, expected: object | undefined): void {
  assert.ok(actual && expected);
  assert.deepEqual(withoutCounts(actual), withoutCounts(expected));
}
