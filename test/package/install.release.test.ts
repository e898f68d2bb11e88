/**
 * Tests the `npm pack` tarball after a real `npm install`, with a later major version of Jest than the checkout has.
 */
import assert from 'node:assert/strict';
import { describe } from 'node:test';
import { tarballSuite } from './tarball-suite.ts';

describe('the tarball installed by npm', () =>
  tarballSuite(async (app) => {
    await app.install(['jest@30', '@types/node@20']);
    assert.deepEqual(app.snarkjsCopies(), ['snarkjs']);
  }));
