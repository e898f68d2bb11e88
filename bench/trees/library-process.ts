/**
 * The baseline process of `bench trees --kind sparse`: `node library-process.js FILE DEPTH`. It adds the `key,value` lines
 * of the file to a tree in memory, and prints the root as JSON.
 *
 * The library is a development dependency, and its peer `@iden3/js-crypto` is under the AGPL, so no other process loads it.
 */
import { readFile } from 'node:fs/promises';

const { InMemoryDB, Merkletree } = await import('@iden3/js-merkletree');
const [file = '', depth] = process.argv.slice(2);
const lines = (await readFile(file, 'utf8')).trim().split('\n');
const entries = lines.map((line) => line.split(',').map(BigInt) as [key: bigint, value: bigint]);
const tree = new Merkletree(new InMemoryDB(new Uint8Array()), true, Number(depth));
for (const [key, value] of entries) await tree.add(key, value);
process.stdout.write(JSON.stringify({ root: String((await tree.root()).bigInt()) }));
