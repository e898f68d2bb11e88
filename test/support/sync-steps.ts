/** The options with which a test takes a sync further by hand. */
import type { Tree } from '../../src/client/index.ts';

/** Returns the options of the step that follows this version. In a complete tree, they begin a sync unless `syncing` is false. */
export const nextStep = ({ sync_base, version }: Tree, syncing = true) => ({
  syncing,
  sync_base,
  expected_version: version,
});
