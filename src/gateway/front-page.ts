/**
 * The HTML page at `/`: an introduction, a curl example and a button that submits a sample task and shows the task's
 * status.
 *
 * The page is self-contained. Its Content Security Policy allows one script and one style by hash, and only same-origin
 * connections. Response data is inserted as text, never as markup.
 */
import { createHash } from 'node:crypto';
import { VERSION } from '../common/index.ts';

export interface FrontPage {
  readonly contentSecurityPolicy: string;
  readonly withKey: boolean;
}

const STYLE = `
:root { color-scheme: light dark; }
body { font: 16px/1.5 system-ui, sans-serif; max-width: 46rem; margin: 2rem auto; padding: 0 1rem; }
pre { background: #8882; padding: .75rem; overflow-x: auto; border-radius: .4rem; }
button, input { font: inherit; padding: .3rem .7rem; }
input { width: 24rem; max-width: 100%; }
dt { font-weight: 600; } dd { margin: 0 0 .4rem; overflow-wrap: anywhere; }
`;

const SCRIPT = `
const byId = (id) => document.getElementById(id);
const headers = () => {
  const key = byId('key') ? byId('key').value.trim() : '';
  return key ? { authorization: 'Bearer ' + key } : {};
};
const showStatus = (text) => { byId('status').textContent = text; };
const request = async (path, options = {}) => {
  const response = await fetch(path, { ...options, headers: { ...headers(), ...options.headers } });
  const result = await response.json();
  if (!response.ok) throw new Error(result.code + ': ' + result.error);
  return result;
};
let watched = '';
const watch = async (id) => {
  watched = id;
  location.hash = id;
  try {
    for (;;) {
      const task = await request('/api/v1/tasks/' + encodeURIComponent(id) + '?wait=20s');
      if (watched !== id) return;
      showStatus(task.status);
      byId('result').textContent = JSON.stringify(task, null, 2);
      if (['completed', 'failed', 'cancelled'].includes(task.status)) return;
      await new Promise((resolve) => setTimeout(resolve, 500));
    }
  } catch (error) { showStatus(error.message); }
};
byId('submit').addEventListener('click', async () => {
  showStatus('submitting');
  byId('result').textContent = '';
  try {
    const leaf = String(1 + Math.floor(Math.random() * 1e9));
    const body = JSON.stringify({ leaves: ['1', '2', leaf], leaf_index: 2 });
    const { task_id } = await request('/api/v1/tasks/merkle', { method: 'POST', body, headers: { 'content-type': 'application/json' } });
    showStatus('pending');
    await watch(task_id);
  } catch (error) { showStatus(error.message); }
});
if (/^#[0-9a-f-]{36}$/.test(location.hash)) watch(location.hash.slice(1));
`;

const hash = (text: string): string => `'sha256-${createHash('sha256').update(text).digest('base64')}'`;

export function createFrontPage(options: { readonly withKey: boolean }): FrontPage {
  return {
    withKey: options.withKey,
    contentSecurityPolicy: [
      "default-src 'none'",
      `script-src ${hash(SCRIPT)}`,
      `style-src ${hash(STYLE)}`,
      "connect-src 'self'",
      "base-uri 'none'",
      "form-action 'none'",
      "frame-ancestors 'none'",
    ].join('; '),
  };
}

/**
 * Renders the page. `origin` is inserted into the curl examples without escaping, so the caller must validate `origin`.
 */
export function renderFrontPage(page: FrontPage, origin: string): string {
  const authorization = page.withKey ? `  -H 'Authorization: Bearer YOUR_KEY' \\\n` : '';
  const keyField = page.withKey
    ? '<p><label>API key <input id="key" type="password" autocomplete="off"></label></p>'
    : '';
  return `<!doctype html>
<html lang="en">
<head><meta charset="utf-8"><title>zkraft gateway</title>
<meta name="viewport" content="width=device-width, initial-scale=1"><style>${STYLE}</style></head>
<body>
<h1>zkraft gateway</h1>
<p>Version ${VERSION}. Submit the leaves of a Merkle tree and the index of one leaf. You receive a zero-knowledge proof
of membership that reveals the tree's root, but not the leaf or its index.</p>
<pre>curl -sS ${origin}/api/v1/tasks/merkle \\
${authorization}  -H 'Content-Type: application/json' \\
  -d '{"leaves":["1","2","3"],"leaf_index":1}'

curl -sS '${origin}/api/v1/tasks/TASK_ID?wait=20s'${page.withKey ? " -H 'Authorization: Bearer YOUR_KEY'" : ''}</pre>
<h2>Try it</h2>
${keyField}<p><button id="submit" type="button">Submit an example</button> <strong id="status" role="status"></strong></p>
<pre id="result"></pre>
<p><a href="/openapi.json">API reference (OpenAPI 3.1)</a> | <a href="/api/v1/circuits">circuits and verification keys</a> |
<a href="/health">health</a></p>
<script>${SCRIPT}</script>
</body>
</html>
`;
}
