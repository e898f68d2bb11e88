/**
 * Follows the state tree of one Privacy Pools pool. Its event counts the leaves from 1.
 *
 * Written for 0xbow-io/privacy-pools-core at a80836a.
 */
export default {
  events: ['LeafInserted(uint256 index, uint256 leaf, uint256 root)'],
  root: { call: 'currentRoot()' },
  appendOnly: true,
  map: ({ args }) => [{ index: args.index - 1n, leaf: args.leaf, root: args.root }],
};
