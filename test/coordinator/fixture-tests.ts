/**
 * Defines tests that each get a new coordinator. Importing this module registers a `before` hook that prepares one real
 * proof, which all tests in the file share.
 */
import { after, before, test } from 'node:test';
import { CoordinatorFixture, makeProofs, type Proofs } from './fixture.ts';

export let proofs: Proofs;
before(async () => {
  proofs = await makeProofs();
});
after(() => proofs.close());

export const coordinatorTest = (
  name: string,
  body: (fixture: CoordinatorFixture) => Promise<void>,
  options: Parameters<typeof CoordinatorFixture.start>[1] = {},
): void => {
  test(name, async () => {
    const fixture = await CoordinatorFixture.start(proofs, options);
    try {
      await body(fixture);
    } finally {
      await fixture.close();
    }
  });
};
