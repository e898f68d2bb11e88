/**
 * The images' HEALTHCHECK command, which avoids a dependency on curl.
 *
 * Usage: node docker/probe.mjs http://127.0.0.1:8080/livez
 *
 * Exits with 0 for a 2xx response, 1 for any other result or after 20 seconds, and 2 for an invalid URL. HTTPS
 * certificates are not verified, because the probe connects to its own container through a loopback address.
 */
import { get as getPlain } from 'node:http';
import { get as getTls } from 'node:https';

const TIMEOUT_MS = 20_000;

const printError = (line) => process.stderr.write(`${line}\n`);
const url = URL.canParse(process.argv[2] ?? '') ? new URL(process.argv[2]) : undefined;
if (url?.protocol !== 'http:' && url?.protocol !== 'https:') {
  printError('Usage: node docker/probe.mjs http://127.0.0.1:PORT/livez');
  process.exit(2);
}
const get = url.protocol === 'https:' ? getTls : getPlain;
const request = get(url, { rejectUnauthorized: false, agent: false }, (response) => {
  response.resume();
  if (response.statusCode >= 200 && response.statusCode < 300) process.exit(0);
  printError(`${url} returned status ${response.statusCode}`);
  process.exit(1);
});
request.on('error', (error) => {
  printError(`${url}: ${error.message}`);
  process.exit(1);
});
setTimeout(() => {
  printError(`${url} did not respond within ${TIMEOUT_MS} ms`);
  process.exit(1);
}, TIMEOUT_MS);
