/**
 * Serves HTML pages and the static files that they load.
 *
 * The build writes the files to `dist/bundles/web`. Pages refer to them by relative URLs, so they also work if a proxy
 * serves the gateway under a path prefix.
 */
import { readdir, readFile } from 'node:fs/promises';
import { extname, join } from 'node:path';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import type { FastifyReply } from 'fastify';
import { Type } from '../api/typebox.ts';
import type { HttpServer } from '../common/http/index.ts';
import { PACKAGE_ROOT, sha256Hex, ZkraftError } from '../common/index.ts';

const DIRECTORY = join(PACKAGE_ROOT, 'dist/bundles/web');

const MEDIA_TYPES: Readonly<Record<string, string>> = {
  '.css': 'text/css; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.map': 'application/json',
  '.svg': 'image/svg+xml',
  '.txt': 'text/plain; charset=utf-8',
  '.wasm': 'application/wasm',
};

/** The Content Security Policy of every page: no inline code, and no requests to other origins. */
const POLICY = {
  'default-src': "'none'",
  'script-src': "'self'",
  'style-src': "'self'",
  'img-src': "'self'",
  'connect-src': "'self'",
  'base-uri': "'none'",
  'form-action': "'none'",
  'frame-ancestors': "'none'",
};

/** Sends a page. `overrides` replaces or adds directives of its Content Security Policy. */
function sendPage(reply: FastifyReply, html: string, overrides: Readonly<Record<string, string>> = {}) {
  const directives = Object.entries({ ...POLICY, ...overrides }).map((directive) => directive.join(' '));
  return reply.header('content-security-policy', directives.join('; ')).type('text/html; charset=utf-8').send(html);
}

/** Sends the page that loads the console. `needsKey` makes the console ask for an API key before its first request. */
export function sendConsole(reply: FastifyReply, needsKey: boolean) {
  const html = `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>zkraft</title>
<link rel="icon" href="assets/icon.svg">
<link rel="stylesheet" href="assets/console.css">
<script type="module" src="assets/console.js"></script>
</head>
<body data-needs-key="${needsKey}">
<div id="root"></div>
<noscript>The zkraft console requires JavaScript. <a href="openapi.json">openapi.json</a> describes the HTTP API.</noscript>
</body>
</html>
`;
  return sendPage(reply, html, {
    // The proof verifier is a WebAssembly module.
    'script-src': "'self' 'wasm-unsafe-eval'",
    // The browser rejects every assignment of a string to innerHTML and similar properties.
    'require-trusted-types-for': "'script'",
  });
}

/** Adds `GET /docs`, an interactive reference that Swagger UI builds from `/openapi.json`. */
export function addApiReferenceRoute(app: HttpServer): void {
  const html = `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>zkraft API reference</title>
<link rel="icon" href="assets/icon.svg">
<link rel="stylesheet" href="assets/swagger-ui.css">
<link rel="stylesheet" href="assets/api-reference.css">
<script defer src="assets/swagger-ui-bundle.js"></script>
<script type="module" src="assets/api-reference.js"></script>
</head>
<body>
<header><img src="assets/icon.svg" alt="" width="26" height="26"><b>zkraft</b> API reference <a href="./">Console</a></header>
<main id="root"></main>
</body>
</html>
`;
  // The style sheet of Swagger UI embeds its icons.
  app.get('/docs', { schema: { hide: true } }, (_request, reply) =>
    sendPage(reply, html, { 'img-src': "'self' data:" }),
  );
}

async function loadAsset(name: string) {
  const plain = await readFile(join(DIRECTORY, name));
  return { plain, compressed: await promisify(gzip)(plain), etag: `W/"${sha256Hex(plain).slice(0, 32)}"` };
}

/** Adds `GET /assets/:file`. Each file is read and compressed once, on its first request. */
export function addAssetRoute(app: HttpServer): void {
  const assets = new Map<string, ReturnType<typeof loadAsset>>();
  const schema = { hide: true, params: Type.Object({ file: Type.String() }) };
  app.get('/assets/:file', { schema }, async (request, reply) => {
    const { file } = request.params;
    if (!assets.has(file) && !(await readdir(DIRECTORY)).includes(file)) {
      throw new ZkraftError('route_not_found', 'no such static file', { remedy: 'reload the page' });
    }
    const loading = assets.get(file) ?? loadAsset(file);
    assets.set(file, loading);
    loading.catch(() => assets.delete(file));
    const { plain, compressed, etag } = await loading;
    reply.headers({ etag, 'cache-control': 'no-cache', vary: 'Accept-Encoding' });
    if (request.headers['if-none-match'] === etag) return reply.code(304).send();
    reply.type(MEDIA_TYPES[extname(file)] ?? 'application/octet-stream');
    if (!/\bgzip\b(?!;\s*q=0(\.0*)?\s*(,|$))/.test(request.headers['accept-encoding'] ?? '')) return reply.send(plain);
    return reply.header('content-encoding', 'gzip').send(compressed);
  });
}
