/** Serves the claim of an address at GET /claims/ADDRESS, from a list and the tag of its version. See README.md. */
import { createServer } from 'node:http';
import { createClient, ref, toCalldata } from 'zkraft/client';
import { readList } from './list.ts';

const [file, tag] = process.argv.slice(2);
if (!tag) throw new Error('usage: backend.ts LIST_FILE TAG');
const { ZKRAFT_URL = 'http://127.0.0.1:8080', ZKRAFT_API_KEY, PORT = '3000' } = process.env;
const client = createClient({ url: ZKRAFT_URL, apiKey: ZKRAFT_API_KEY });
const { root, rows } = await readList(client, file, tag);
const toJson = (body: object) => JSON.stringify(body, (_, value) => (typeof value === 'bigint' ? `${value}` : value));

createServer(async ({ method, url = '', headers: { host = '' } }, response) => {
  const reply = (status: number, body: object) =>
    response.writeHead(status, { 'content-type': 'application/json' }).end(toJson(body));
  // Without this check, a web page could reach the loopback address through a host name of its own.
  if (!/^(127\.0\.0\.1|localhost):\d+$/.test(host)) return reply(403, { error: 'use the host 127.0.0.1' });
  const address = /^\/claims\/(0x[\da-f]{40})$/.exec(url.toLowerCase())?.[1];
  if (method !== 'GET' || !address) return reply(400, { error: 'expected GET /claims/ADDRESS' });
  const row = rows.get(address);
  if (!row) return reply(404, { error: 'not on the list' });
  const [recipient, amount, salt] = row;
  try {
    const { proof, public_signals } = await client.prove({
      circuit_id: 'claim',
      paths: { entry: { tree_id: 'allocation', tree_tag: tag, row } },
      input: { recipient, amount, salt, index: ref('entry', 'leaf_index'), siblings: ref('entry', 'siblings') },
      expected_public_signals: [root, null, null], // If the tag is moved, fail instead of serving another list.
    });
    reply(200, { calldata: toCalldata(proof, public_signals) });
  } catch (error) {
    console.error(`A claim failed: ${error}`); // The SDK's errors quote no private input.
    reply(503, { error: 'no proof is available; try again later' });
  }
}).listen(Number(PORT), '127.0.0.1', () => console.log(`Serving ${rows.size} claims for the root ${root}`));
