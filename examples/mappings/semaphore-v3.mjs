/**
 * Follows one group of a Semaphore v3 contract. Set the group's ID in the last line.
 *
 * Written for semaphore-protocol/semaphore at v3.15.2.
 */
export const group = (groupId) => ({
  events: [
    'GroupCreated(uint256 indexed groupId, uint256 merkleTreeDepth, uint256 zeroValue)',
    'MemberAdded(uint256 indexed groupId, uint256 index, uint256 identityCommitment, uint256 merkleTreeRoot)',
    `MemberUpdated(uint256 indexed groupId, uint256 index, uint256 identityCommitment, uint256 newIdentityCommitment,
      uint256 merkleTreeRoot)`,
    'MemberRemoved(uint256 indexed groupId, uint256 index, uint256 identityCommitment, uint256 merkleTreeRoot)',
  ],
  filter: { groupId },
  root: { call: 'getMerkleTreeRoot(uint256)', args: [groupId] },
  map({ name, args }, { zeroValue }) {
    if (name === 'GroupCreated') {
      if (args.zeroValue === zeroValue) return [];
      throw new Error(`this group needs a tree with --depth ${args.merkleTreeDepth} --zero-value ${args.zeroValue}`);
    }
    const leaf = name === 'MemberRemoved' ? zeroValue : (args.newIdentityCommitment ?? args.identityCommitment);
    return [{ index: args.index, leaf, root: args.merkleTreeRoot }];
  },
});

export default group(1n);
