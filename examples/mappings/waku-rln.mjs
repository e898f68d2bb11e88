/**
 * Follows the membership tree of Waku's RLN v2 contract. An erasure usually leaves the leaf in place, and its event does
 * not say otherwise. In the last line, list the identity commitments whose erasure also set the leaf to 0.
 *
 * Written for waku-org/waku-rlnv2-contract at e75ac91.
 */
export const memberships = (cleared) => ({
  events: [
    'MembershipRegistered(uint256 idCommitment, uint256 rateLimit, uint32 index)',
    'MembershipErased(uint256 idCommitment, uint32 rateLimit, uint32 index)',
  ],
  root: { call: 'root()' },
  map({ name, args: { idCommitment, rateLimit, index } }, { hashLeaf }) {
    if (name === 'MembershipRegistered') return [{ index, leaf: hashLeaf([idCommitment, rateLimit]) }];
    return cleared.includes(idCommitment) ? [{ index, leaf: 0n }] : [];
  },
});

export default memberships([]);
