// SPDX-License-Identifier: MIT
pragma solidity ^0.8.24;

interface IClaimVerifier {
    function verifyProof(uint256[2] calldata a, uint256[2][2] calldata b, uint256[2] calldata c, uint256[4] calldata signals)
        external
        view
        returns (bool);
}

/// Pays each row of a private allocation list once, in wei. The contract knows only the root of the list.
contract Allocation {
    IClaimVerifier public immutable verifier;
    uint256 public immutable root;
    mapping(uint256 nullifier => bool) public isPaid;

    constructor(IClaimVerifier verifier_, uint256 root_) {
        verifier = verifier_;
        root = root_;
    }

    receive() external payable {}

    /// Anyone may send a claim, because the proof fixes the recipient.
    /// @param signals The public signals of claim.circom: root, nullifier, recipient and amount.
    function claim(uint256[2] calldata a, uint256[2][2] calldata b, uint256[2] calldata c, uint256[4] calldata signals)
        external
    {
        require(signals[0] == root, "unknown root");
        require(signals[2] <= type(uint160).max, "not an address");
        // The verifier rejects signals outside the scalar field, so a nullifier has no second encoding.
        require(verifier.verifyProof(a, b, c, signals), "invalid proof");
        require(!isPaid[signals[1]], "already paid");
        // Record the payment first, because the recipient can call claim again while it receives the amount.
        isPaid[signals[1]] = true;
        (bool isSent,) = address(uint160(signals[2])).call{value: signals[3]}("");
        require(isSent, "transfer failed");
    }
}
