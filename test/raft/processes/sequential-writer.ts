/**
 * The program that `sync-order.e2e.test.ts` runs under `strace`. It starts three nodes, writes sequentially and prints
 * each acknowledgement to standard output.
 */
import { writeSync } from 'node:fs';
import { KvClient } from '../kv/index.ts';
import { ProcessCluster } from './cluster.ts';

const count = Number(process.argv[2] ?? 1);
// Tracing slows the nodes down, so use a long election timeout to avoid unwanted elections.
const fixture = new ProcessCluster({ timeoutMs: 5_000 });
try {
  await fixture.cluster(['a', 'b', 'c']);
  const client = new KvClient({ replicas: () => fixture.replicas(), timeoutMs: 60_000 });
  for (let index = 1; index <= count; index += 1) {
    await client.put('key', `traced-entry-${index}.`);
    writeSync(1, `acknowledged-${index}.\n`);
  }
} finally {
  await fixture.close();
}
process.exit(0);
