/**
 * Tests the `npm pack` tarball after a real `npm install`, with a later major version of Jest than the checkout has.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { Application } from './application.ts';
import { tarballSuite } from './tarball-suite.ts';

describe('the tarball installed by npm', () => {
  let installed: Application;
  tarballSuite(async (app) => {
    installed = app;
    await app.install(['jest@30', '@types/node@20']);
    assert.deepEqual(app.snarkjsCopies(), ['snarkjs']);
  });

  it('bench trees times hashing without circomlibjs, and says how to add it', async () => {
    const args = ['bench', 'trees', '--measures', 'hash', '--json'];
    const { answers, results } = JSON.parse(await installed.node('node_modules/zkraft/dist/src/cli/main.js', ...args));
    assert.match(answers[0].figure, /^[\d.]+ us \(.*npm install circomlibjs@0\.1\.7/);
    assert.equal(results[0].rows.length, 1);
  });
});
