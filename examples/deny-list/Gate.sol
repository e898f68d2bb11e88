// SPDX-License-Identifier: MIT
pragma solidity ^0.8.24;

interface ISparseVerifier {
    function verifyProof(uint256[2] calldata a, uint256[2][2] calldata b, uint256[2] calldata c, uint256[5] calldata signals)
        external
        view
        returns (bool);
}

/// Admits only senders who prove that they are absent from a deny list. The contract knows only the root of the list.
contract Gate {
    ISparseVerifier public immutable verifier;
    address public immutable owner = msg.sender;
    uint256 public root;

    event Admitted(address indexed sender, uint256 root);

    constructor(ISparseVerifier verifier_, uint256 root_) {
        verifier = verifier_;
        root = root_;
    }

    /// Replaces the list. Proofs for the previous root are rejected from now on.
    function setRoot(uint256 root_) external {
        require(msg.sender == owner, "not the owner");
        root = root_;
    }

    function enter(uint256[2] calldata a, uint256[2][2] calldata b, uint256[2] calldata c) external {
        // The public signals of merkle-sparse-DEPTH: root, key, exists, value and externalHash. The sender supplies none
        // of them. The external hash is 0, because a copy of the proof is useless to any other sender.
        uint256[5] memory signals = [root, uint256(uint160(msg.sender)), 0, 0, 0];
        require(verifier.verifyProof(a, b, c, signals), "not proved absent");
        // Put the protected action here. Do not store the admission, because the sender can be listed later.
        emit Admitted(msg.sender, root);
    }
}
