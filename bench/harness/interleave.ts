/** Interleaved timing of operations, so that a change in background load affects all operations alike. */

export interface Timed<Result> {
  readonly wallMs: number;
  readonly result: Result;
}

/** Times each operation once per round, and reverses the order after each round. Discards the warm-up rounds. */
export async function interleave<Result>(
  operations: readonly (() => Promise<Result>)[],
  warmUpRounds: number,
  rounds: number,
): Promise<Timed<Result>[][]> {
  const series = operations.map((operation) => ({ operation, samples: [] as Timed<Result>[] }));
  const order = [...series];
  for (let round = -warmUpRounds; round < rounds; round++) {
    for (const { operation, samples } of order) {
      const startMs = performance.now();
      const result = await operation();
      if (round >= 0) samples.push({ wallMs: performance.now() - startMs, result });
    }
    order.reverse();
  }
  return series.map(({ samples }) => samples);
}
