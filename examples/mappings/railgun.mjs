/**
 * Follows one commitment tree of Railgun's version 2 contract. Set the tree's number in the last line.
 *
 * Written for Railgun-Privacy/contract at 9ec0912, and the older events in Railgun-Community/engine at 6e2614d.
 */
const FIELD_ORDER = 21888242871839275222246405745257275088548364400416034343698204186575808495617n;
const ERC20 = 0n;

const POSITION = 'uint256 treeNumber, uint256 startPosition';
const notes = (keyType) =>
  `(${keyType} npk, (uint8 tokenType, address tokenAddress, uint256 tokenSubID) token, uint120 value)[] notes`;
const SHIELD = `${POSITION}, ${notes('bytes32')}, (bytes32[3] bundle, bytes32 key)[] ciphertexts`;

export const tree = (treeNumber) => ({
  events: [
    `Shield(${SHIELD}, uint256[] fees)`,
    `Transact(${POSITION}, bytes32[] hashes,
      (bytes32[4] text, bytes32 senderKey, bytes32 receiverKey, bytes annotation, bytes memo)[] ciphertexts)`,
    // The contract emitted these events before its upgrades.
    `Shield(${SHIELD})`,
    `GeneratedCommitmentBatch(${POSITION}, ${notes('uint256')}, uint256[2][] ciphertexts)`,
    `CommitmentBatch(${POSITION}, uint256[] hashes, (uint256[4] text, uint256[2] keys, uint256[] memo)[] ciphertexts)`,
  ],
  root: { call: 'merkleRoot()' },
  appendOnly: true,
  map({ args }, { hashLeaf, keccak256 }) {
    if (args.treeNumber !== treeNumber) return [];
    const tokenId = ({ tokenType, tokenAddress, tokenSubID }) =>
      tokenType === ERC20 ? tokenAddress : keccak256(tokenType, tokenAddress, tokenSubID) % FIELD_ORDER;
    const leaves = args.hashes ?? args.notes.map(({ npk, token, value }) => hashLeaf([npk, tokenId(token), value]));
    return leaves.map((leaf, i) => ({ index: args.startPosition + BigInt(i), leaf }));
  },
});

export default tree(0n);
