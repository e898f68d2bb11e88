/**
 * Imports leaves or entries into a stored tree, as a resumable series of changes. See "Imports" in docs/design/trees.md.
 *
 * An import validates its source, compares it with the tree, and plans the changes that remain. `runPlan` sends them. The
 * tree is the only record of progress, so an import needs no local state, and can resume on another machine.
 */
export { importEntries } from './entries.ts';
export { importLeaves } from './leaves.ts';
