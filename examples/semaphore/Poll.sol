// SPDX-License-Identifier: MIT
pragma solidity ^0.8.20;

/// The verifier that zkraft exports for the Semaphore circuit.
interface Verifier {
    function verifyProof(
        uint256[2] calldata a,
        uint256[2][2] calldata b,
        uint256[2] calldata c,
        uint256[4] calldata signals
    ) external view returns (bool);
}

/// An anonymous poll in which each member of a Semaphore group has one vote.
contract Poll {
    Verifier public immutable verifier;
    /// The root of the group at the start of the poll.
    uint256 public immutable root;
    /// The identifier of the poll. Polls must not share a scope, or a vote could be replayed in another poll.
    uint256 public immutable scope;

    mapping(uint256 nullifier => bool) public isUsed;
    mapping(uint256 choice => uint256) public votes;

    constructor(Verifier verifier_, uint256 root_, uint256 scope_) {
        verifier = verifier_;
        root = root_;
        scope = scope_;
    }

    function vote(
        uint256 choice,
        uint256 nullifier,
        uint256[2] calldata a,
        uint256[2][2] calldata b,
        uint256[2] calldata c
    ) external {
        // The verifier rejects signals outside the scalar field, so a member cannot vote again by adding the field
        // modulus to the nullifier.
        require(!isUsed[nullifier], "nullifier already used");
        require(verifier.verifyProof(a, b, c, [root, nullifier, toSignal(choice), toSignal(scope)]), "invalid proof");
        isUsed[nullifier] = true;
        votes[choice] += 1;
    }

    /// Maps a message or scope into the scalar field, as the Semaphore protocol specifies.
    function toSignal(uint256 value) private pure returns (uint256) {
        return uint256(keccak256(abi.encode(value))) >> 8;
    }
}
