// SPDX-License-Identifier: MIT
pragma solidity ^0.8.20;

/// A Poseidon Merkle tree of which only the root is stored. Every change comes with a Groth16 proof and publishes its
/// leaves in calldata. This is a reference implementation of the verifier's duties in docs/design/trees.md. It has
/// not been audited.
///
/// `transitionCalldata` in zkraft/verifier encodes the calls of `append` and `update`.
contract TransitionTree {
    /// Order of the BN254 scalar field.
    uint256 private constant R = 21888242871839275222246405745257275088548364400416034343698204186575808495617;
    uint256 public constant RECENT_ROOTS = 32;

    uint256 public immutable depth;
    /// The only account that may change the tree. A proof shows that a change is correct, not that it is authorised.
    address public immutable sender;
    /// The verifiers of merkle-append-DEPTH-N and merkle-update-DEPTH-N, by N.
    mapping(uint256 => address) public appendVerifier;
    mapping(uint256 => address) public updateVerifier;

    /// Number of leaves, including removed leaves. All positions from `size` on hold zero.
    uint64 public size;
    /// Number of leaves appended plus number of updates applied. The next link must carry this number.
    uint64 public sequence;
    /// A ring buffer of the roots since the last update, in which `rootCount - 1` is the position of the current root.
    uint64 private rootCount;
    uint256[RECENT_ROOTS] private roots;

    event Appended(uint256 indexed sequence, uint256 root, uint256 start, uint256 count);
    event Updated(uint256 indexed sequence, uint256 root, uint256 count);

    /// Creates an empty tree. Each verifier is the exported Verifier.sol of the circuit with this depth and the capacity
    /// at the same position. The contract cannot check that, and the verifiers cannot be changed later.
    constructor(
        uint256 depth_,
        address sender_,
        uint256[] memory appendCapacities,
        address[] memory appendVerifiers,
        uint256[] memory updateCapacities,
        address[] memory updateVerifiers
    ) {
        require(depth_ >= 1 && depth_ <= 32, "depth must be 1 to 32");
        depth = depth_;
        sender = sender_;
        register(appendVerifier, appendCapacities, appendVerifiers);
        register(updateVerifier, updateCapacities, updateVerifiers);
        pushRoot(emptyRoot(depth_));
    }

    function root() public view returns (uint256) {
        return roots[(rootCount - 1) % RECENT_ROOTS];
    }

    /// Returns whether a membership proof for `candidate` may be accepted: it is one of the last RECENT_ROOTS roots, and
    /// no update has followed it.
    function isRecentRoot(uint256 candidate) external view returns (bool) {
        for (uint256 i = 0; i < rootCount && i < RECENT_ROOTS; i++) {
            if (roots[i] == candidate) return true;
        }
        return false;
    }

    /// Appends `leaves`, given a proof of merkle-append-DEPTH-CAPACITY.
    function append(
        uint256 linkSequence,
        uint256 capacity,
        uint256 oldRoot,
        uint256 newRoot,
        uint256 start,
        uint256[] calldata leaves,
        uint256[8] calldata proof
    ) external {
        checkLink(linkSequence, capacity, oldRoot, newRoot, leaves);
        // The circuit cannot distinguish an unused position from a removed leaf, so it does not know where the tree ends.
        require(start == size, "start is not the size");

        uint256[] memory signals = new uint256[](6);
        (signals[0], signals[1], signals[2], signals[3]) = (oldRoot, newRoot, start, leaves.length);
        signals[4] = uint256(keccak256(abi.encodePacked(oldRoot, newRoot, start, leaves.length, leaves))) % R;
        signals[5] = evaluate(leaves, signals[4]);
        checkProof(appendVerifier[capacity], proof, signals);

        size += uint64(leaves.length);
        sequence += uint64(leaves.length);
        pushRoot(newRoot);
        emit Appended(linkSequence, newRoot, start, leaves.length);
    }

    /// Sets position `indices[i]` to `leaves[i]`, in order, given a proof of merkle-update-DEPTH-CAPACITY.
    function update(
        uint256 linkSequence,
        uint256 capacity,
        uint256 oldRoot,
        uint256 newRoot,
        uint256[] calldata indices,
        uint256[] calldata leaves,
        uint256[8] calldata proof
    ) external {
        checkLink(linkSequence, capacity, oldRoot, newRoot, leaves);
        require(indices.length == leaves.length, "indices and leaves differ in length");
        // A repeated last update would give the same signals as the padding, but a different sequence number.
        require(!endsWithRepeat(indices) || !endsWithRepeat(leaves), "last update is repeated");

        uint256[] memory signals = new uint256[](2 + 2 * capacity);
        (signals[0], signals[1]) = (oldRoot, newRoot);
        for (uint256 i = 0; i < capacity; i++) {
            // A short batch repeats its last update.
            uint256 from = i < leaves.length ? i : leaves.length - 1;
            require(indices[from] < size, "index is not below the size");
            signals[2 + i] = indices[from];
            signals[2 + capacity + i] = leaves[from];
        }
        checkProof(updateVerifier[capacity], proof, signals);

        sequence += uint64(leaves.length);
        // Forget the earlier roots, under which a removed leaf could still prove its membership.
        rootCount = 0;
        pushRoot(newRoot);
        emit Updated(linkSequence, newRoot, leaves.length);
    }

    function checkLink(
        uint256 linkSequence,
        uint256 capacity,
        uint256 oldRoot,
        uint256 newRoot,
        uint256[] calldata leaves
    ) private view {
        require(msg.sender == sender, "sender is not authorised");
        // The root alone does not order the links, because an update can restore an earlier root.
        require(linkSequence == sequence, "wrong sequence number");
        require(oldRoot == root(), "old root is not the root");
        require(newRoot < R, "new root is not below r");
        require(leaves.length >= 1 && leaves.length <= capacity, "count is out of range");
        for (uint256 i = 0; i < leaves.length; i++) {
            // The evaluation is modulo r, so it cannot distinguish a leaf from that leaf plus r.
            require(leaves[i] < R, "leaf is not below r");
        }
    }

    function endsWithRepeat(uint256[] calldata values) private pure returns (bool) {
        return values.length > 1 && values[values.length - 1] == values[values.length - 2];
    }

    /// Evaluates the polynomial whose highest coefficient is the first leaf, by Horner's rule.
    function evaluate(uint256[] calldata leaves, uint256 point) private pure returns (uint256 sum) {
        for (uint256 i = 0; i < leaves.length; i++) {
            sum = addmod(mulmod(sum, point, R), leaves[i], R);
        }
    }

    /// Calls `verifyProof`, whose signature contains the number of public signals. That number is below 100.
    function checkProof(address verifier, uint256[8] calldata proof, uint256[] memory signals) private view {
        require(verifier != address(0), "circuit is not accepted");
        bytes memory count = abi.encodePacked(uint8(0x30 + (signals.length % 10)));
        if (signals.length >= 10) count = abi.encodePacked(uint8(0x30 + signals.length / 10), count);
        bytes4 selector = bytes4(
            keccak256(abi.encodePacked("verifyProof(uint256[2],uint256[2][2],uint256[2],uint256[", count, "])"))
        );
        (bool success, bytes memory result) = verifier.staticcall(abi.encodePacked(selector, proof, signals));
        require(success && result.length == 32 && abi.decode(result, (bool)), "proof is invalid");
    }

    function pushRoot(uint256 newRoot) private {
        roots[rootCount++ % RECENT_ROOTS] = newRoot;
    }

    function register(
        mapping(uint256 => address) storage byCapacity,
        uint256[] memory capacities,
        address[] memory verifiers
    ) private {
        require(capacities.length == verifiers.length, "each verifier needs one capacity");
        for (uint256 i = 0; i < verifiers.length; i++) {
            require(verifiers[i].code.length > 0, "verifier is not a contract");
            byCapacity[capacities[i]] = verifiers[i];
        }
    }

    /// Returns the root of an empty tree. Each entry is Poseidon(z, z), where z is the previous entry, starting from 0.
    function emptyRoot(uint256 height) private pure returns (uint256) {
        uint256[32] memory empty = [
            0x2098f5fb9e239eab3ceac3f27b81e481dc3124d55ffed523a839ee8446b64864,
            0x1069673dcdb12263df301a6ff584a7ec261a44cb9dc68df067a4774460b1f1e1,
            0x18f43331537ee2af2e3d758d50f72106467c6eea50371dd528d57eb2b856d238,
            0x07f9d837cb17b0d36320ffe93ba52345f1b728571a568265caac97559dbc952a,
            0x2b94cf5e8746b3f5c9631f4c5df32907a699c58c94b2ad4d7b5cec1639183f55,
            0x2dee93c5a666459646ea7d22cca9e1bcfed71e6951b953611d11dda32ea09d78,
            0x078295e5a22b84e982cf601eb639597b8b0515a88cb5ac7fa8a4aabe3c87349d,
            0x2fa5e5f18f6027a6501bec864564472a616b2e274a41211a444cbe3a99f3cc61,
            0x0e884376d0d8fd21ecb780389e941f66e45e7acce3e228ab3e2156a614fcd747,
            0x1b7201da72494f1e28717ad1a52eb469f95892f957713533de6175e5da190af2,
            0x1f8d8822725e36385200c0b201249819a6e6e1e4650808b5bebc6bface7d7636,
            0x2c5d82f66c914bafb9701589ba8cfcfb6162b0a12acf88a8d0879a0471b5f85a,
            0x14c54148a0940bb820957f5adf3fa1134ef5c4aaa113f4646458f270e0bfbfd0,
            0x190d33b12f986f961e10c0ee44d8b9af11be25588cad89d416118e4bf4ebe80c,
            0x22f98aa9ce704152ac17354914ad73ed1167ae6596af510aa5b3649325e06c92,
            0x2a7c7c9b6ce5880b9f6f228d72bf6a575a526f29c66ecceef8b753d38bba7323,
            0x2e8186e558698ec1c67af9c14d463ffc470043c9c2988b954d75dd643f36b992,
            0x0f57c5571e9a4eab49e2c8cf050dae948aef6ead647392273546249d1c1ff10f,
            0x1830ee67b5fb554ad5f63d4388800e1cfe78e310697d46e43c9ce36134f72cca,
            0x2134e76ac5d21aab186c2be1dd8f84ee880a1e46eaf712f9d371b6df22191f3e,
            0x19df90ec844ebc4ffeebd866f33859b0c051d8c958ee3aa88f8f8df3db91a5b1,
            0x18cca2a66b5c0787981e69aefd84852d74af0e93ef4912b4648c05f722efe52b,
            0x2388909415230d1b4d1304d2d54f473a628338f2efad83fadf05644549d2538d,
            0x27171fb4a97b6cc0e9e8f543b5294de866a2af2c9c8d0b1d96e673e4529ed540,
            0x2ff6650540f629fd5711a0bc74fc0d28dcb230b9392583e5f8d59696dde6ae21,
            0x120c58f143d491e95902f7f5277778a2e0ad5168f6add75669932630ce611518,
            0x1f21feb70d3f21b07bf853d5e5db03071ec495a0a565a21da2d665d279483795,
            0x24be905fa71335e14c638cc0f66a8623a826e768068a9e968bb1a1dde18a72d2,
            0x0f8666b62ed17491c50ceadead57d4cd597ef3821d65c328744c74e553dac26d,
            0x0918d46bf52d98b034413f4a1a1c41594e7a7a3f6ae08cb43d1a2a230e1959ef,
            0x1bbeb01b4c479ecde76917645e404dfa2e26f90d0afc5a65128513ad375c5ff2,
            0x2f68a1c58e257e42a17a6c61dff5551ed560b9922ab119d5ac8e184c9734ead9
        ];
        return empty[height - 1];
    }
}
