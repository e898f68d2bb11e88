/**
 * A module preloaded into coordinators (`NODE_OPTIONS=--import`). It resolves each peer's host name to the address of
 * the proxy that carries this node's traffic to that peer. peer-links.ts can then partition nodes without any support
 * in the coordinator.
 */
import dns from 'node:dns';

const from = process.env.SCENARIO_NODE;
const addressOf = (host) => {
  const to = /^coordinator-(\d)\.scenario$/.exec(host)?.[1];
  return from === undefined || to === undefined ? undefined : `127.1.${from}.${to}`;
};

const { lookup } = dns;
const { lookup: lookupLater } = dns.promises;
dns.lookup = Object.assign((host, options, callback) => {
  const address = addressOf(host);
  const done = callback ?? options;
  if (address === undefined) return lookup(host, options, callback);
  const all = typeof options === 'object' && options?.all === true;
  queueMicrotask(() => (all ? done(null, [{ address, family: 4 }]) : done(null, address, 4)));
}, lookup);
dns.promises.lookup = async (host, options) => {
  const address = addressOf(host);
  if (address === undefined) return await lookupLater(host, options);
  const found = { address, family: 4 };
  return typeof options === 'object' && options?.all === true ? [found] : found;
};
