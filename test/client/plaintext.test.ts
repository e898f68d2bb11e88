/** The SDK's rule for connections without TLS. No test opens a connection. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { type ClientOptions, createClient, followTree } from '../../src/client/node.ts';

const REFUSED = { code: 'plaintext_refused' };
const fetch = () => Promise.reject(new TypeError('no connection'));
const create = (options: ClientOptions) => createClient({ fetch, retry: { retriesMax: 0 }, ...options });

it('createClient accepts http:// only for this machine, unless allowPlaintext is true', () => {
  for (const host of ['LOCALHOST', '127.0.0.1', '127.9.8.7', '2130706433', '[::1]', '[::ffff:127.0.0.1]', '0.0.0.0']) {
    create({ url: `http://${host}:1` });
  }
  const remote = ['gateway', '198.51.100.1', '127.0.0.1.invalid', 'localhost.invalid', 'a.localhost', '[2001:db8::1]'];
  for (const host of [...remote, '[::ffff:198.51.100.1]']) {
    const url = `http://${host}:1`;
    assert.throws(() => create({ url }), { ...REFUSED, field: 'url', message: /allowPlaintext/ }, host);
    assert.throws(() => create({ url: ['http://127.0.0.1:1', url], apiKey: 'key' }), REFUSED, host);
    assert.throws(() => create({ url, allowPlaintext: 'false' as never }), REFUSED, host);
    create({ url, allowPlaintext: true });
    create({ url: `https://${host}:1` });
  }
});

it('a page may call its own origin without TLS, and no other', (t) => {
  Object.assign(globalThis, { location: { origin: 'http://page.invalid' } });
  t.after(() => Reflect.deleteProperty(globalThis, 'location'));
  create({ url: 'http://page.invalid/prefix/' });
  assert.throws(() => create({ url: 'http://page.invalid:8080' }), REFUSED);
});

it('followTree refuses an http:// RPC URL beyond loopback if the URL can hold a key', async () => {
  const client = create({ url: 'http://gateway.invalid', allowPlaintext: true });
  const follow = (rpcUrl: string, allowPlaintext?: boolean) =>
    followTree(client, 'tree', { preset: 'semaphore', group: 0, address: '0x', rpcUrl, fetch, allowPlaintext });
  // The first request after the check is for the tree.
  const passed = { code: 'gateway_unavailable' };
  for (const url of ['http://:SECRET@node.invalid', 'http://node.invalid/v3/SECRET', 'http://node.invalid?k=SECRET']) {
    await assert.rejects(follow(url), { ...REFUSED, field: 'rpcUrl', message: /^(?!.*SECRET)/ });
    await assert.rejects(follow(url, true), passed);
    await assert.rejects(follow(url.replace('http', 'https')), passed);
    await assert.rejects(follow(url.replace('node.invalid', 'localhost')), passed);
  }
  await assert.rejects(follow('http://node.invalid:8545'), passed);
});
