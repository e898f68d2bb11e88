// SPDX-License-Identifier: MIT
pragma solidity ^0.8.24;

interface IClaimVerifier {
    function verifyProof(uint256[2] calldata a, uint256[2][2] calldata b, uint256[2] calldata c, uint256[3] calldata signals)
        external
        view
        returns (bool);
}

/// Pays each address of a private allocation list once, in wei. The contract knows only the root of the list.
contract Allocation {
    IClaimVerifier public immutable verifier;
    address public immutable owner = msg.sender;
    uint256 public root;
    /// The address is the nullifier, so no change to the list lets a member claim again.
    mapping(address recipient => bool) public isPaid;

    constructor(IClaimVerifier verifier_, uint256 root_) {
        verifier = verifier_;
        root = root_;
    }

    receive() external payable {}

    /// Replaces the list. Proofs for the previous root are rejected from now on.
    function setRoot(uint256 root_) external {
        require(msg.sender == owner, "not the owner");
        root = root_;
    }

    /// Anyone may send a claim, because the proof fixes the recipient.
    /// @param signals The public signals of claim.circom: root, recipient and amount.
    function claim(uint256[2] calldata a, uint256[2][2] calldata b, uint256[2] calldata c, uint256[3] calldata signals)
        external
    {
        require(signals[0] == root, "unknown root");
        require(signals[1] <= type(uint160).max, "not an address");
        // Otherwise, anyone could use up the only claim of a member whose amount is not set yet.
        require(signals[2] > 0, "no amount");
        require(verifier.verifyProof(a, b, c, signals), "invalid proof");
        address recipient = address(uint160(signals[1]));
        require(!isPaid[recipient], "already paid");
        // Record the payment first, because the recipient can call claim again while it receives the amount.
        isPaid[recipient] = true;
        (bool isSent,) = recipient.call{value: signals[2]}("");
        require(isSent, "transfer failed");
    }
}
