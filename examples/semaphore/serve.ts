/** Builds the voting page into the directory `poll`, and serves that directory until interrupted. See README.md. */
import { fileURLToPath } from 'node:url';
import { context } from 'esbuild';
import { isAddress } from 'viem';
import { Chain } from '../chain.ts';

const [address = ''] = process.argv.slice(2);
if (!isAddress(address)) throw new Error("pass the address of Semaphore's contract");

const site = await context({
  entryPoints: ['index.html', 'page.css', 'page.ts'].map((name) => fileURLToPath(new URL(name, import.meta.url))),
  loader: { '.html': 'copy' },
  define: { CONTRACT: JSON.stringify(address), RPC_URL: JSON.stringify(new Chain().url) },
  bundle: true,
  minify: true,
  format: 'esm',
  outdir: 'poll',
});
await site.rebuild();
const { port } = await site.serve({ servedir: 'poll', host: '127.0.0.1' });
console.log(`Open http://127.0.0.1:${port}/`);
