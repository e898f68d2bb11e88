/** Reads an allocation list. Errors name a line and never quote it, because the rows are private. */
import { readFileSync } from 'node:fs';
import { type Client, hashLeaf } from 'zkraft/client';

/**
 * Returns the root of the tagged version, and the rows by address in lower case. Throws unless the file has exactly the
 * members of that version, and one row for each address.
 */
export async function readList(client: Client, file: string, tag: string) {
  const { root, version } = await client.getTree('allocation', { tag });
  const leaves = new Set<string>();
  for await (const page of client.treeLeaves('allocation', { version })) for (const leaf of page) leaves.add(leaf);
  leaves.delete('0'); // A removed position is not a member.

  const [, ...lines] = readFileSync(file, 'utf8').trim().toLowerCase().split(/\r?\n/);
  const rows = new Map<string, string[]>();
  for (const [i, line] of lines.entries()) {
    const row = line.split(',');
    const place = `${file}, line ${i + 2}`;
    if (!/^0x[\da-f]{40},\d+,(0x[\da-f]+|\d+)$/.test(line)) throw new Error(`${place}: expected address,amount,salt`);
    if (rows.has(row[0])) throw new Error(`${place}: the address has an earlier row; combine the two and sync again`);
    if (!leaves.has(`${hashLeaf(row)}`)) throw new Error(`${place}: ${tag} lacks this row; use the file of that tag`);
    rows.set(row[0], row);
  }
  if (rows.size !== leaves.size) throw new Error(`${file} lacks members of ${tag}; use the file of that tag`);
  return { root, rows };
}
