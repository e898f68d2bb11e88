/** Ctrl-C ends a command whose request gets no response. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { test } from 'node:test';
import { start } from '../support/cli.ts';
import { listen } from '../support/listen.ts';

/** One command for each way in which a command gets its client, and for the calls that derive a signal of their own. */
const COMMANDS = [
  'admin keys ls --url URL',
  'trees ls --url URL',
  'tasks watch --url URL',
  'status --url URL',
  'login URL',
  'calldata --task 1f0c7a52 --url URL',
  'admin raft step-down --address ADDRESS',
];

for (const line of COMMANDS) {
  test(`SIGINT cancels the request of zkraft ${line}`, { skip: process.platform === 'win32' }, async (t) => {
    let requests = 0;
    const server = createServer((socket) => {
      // After an abort, `fetch` can open another connection, on which it sends nothing.
      socket.on('error', () => {}).once('data', () => server.emit('request'));
    });
    server.on('request', () => {
      requests += 1;
    });
    t.after(() => server.close());
    const { url, address } = await listen(server);
    const command = start(line.replace('URL', url).replace('ADDRESS', address).split(' '));
    t.after(() => command.child.kill('SIGKILL'));
    await Promise.race([once(server, 'request'), command.closed]);
    command.child.kill('SIGINT');
    const code = await command.closed;
    // A command that ignores the signal also exits with 130 in the end, but without an error message.
    assert.deepEqual([code, /\[(\w+)\]\n$/.exec(command.stderr)?.[1]], [130, 'cancelled'], command.stderr);
    assert.equal(requests, 1);
  });
}
