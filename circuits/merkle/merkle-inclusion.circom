pragma circom 2.1.6;

include "poseidon.circom"; // from circomlib

// Proves membership in a Merkle tree of fixed depth.
//
// Statement: the prover knows a non-zero leaf and its path in the tree of depth `depth` with root `root`. The proof is
// bound to `externalHash`. The leaf, its index and the other leaves stay private.
//
// The tree is complete: positions after the last leaf hold zero, and each node is Poseidon(left, right). Soundness
// depends on three properties:
//
// - The depth is part of the statement. The hash has no domain separation between leaves and inner nodes, so the root
//   of a depth-20 tree is also the root of a depth-8 tree whose leaves are inner nodes of the first. Each depth
//   therefore has its own circuit and keys, and a verifier must use the key for the real depth of the tree.
// - Every path has exactly `depth` steps, and an unpaired node is hashed with padding. If it were hashed with itself,
//   [a, b, c] and [a, b, c, c] would have the same root.
// - Zero is not a valid leaf. See NonZero.

// Enforces in != 0 with one constraint.
//
// Zero is the padding value. If it were accepted as a leaf, anyone could prove membership in a tree that is not full
// without knowing a secret. A field element is non-zero exactly if it has an inverse, so the prover supplies the
// inverse. For zero, the witness calculator assigns 0, so that the constraint fails instead of the division.
template NonZero() {
    signal input in;

    signal inverse;
    inverse <-- in != 0 ? 1 / in : 0;
    inverse * in === 1;
}

// Computes a parent from a node and its sibling.
//
// pathBit is 0 if the node is the left child and 1 if it is the right child. From the leaf up, the path bits are the
// bits of the leaf index, least significant first.
template PathStep() {
    signal input node;
    signal input sibling;
    signal input pathBit;
    signal output parent;

    // Without this constraint, pathBit could be any field element. The prover could then turn (node, sibling) into any
    // pair with the same sum, and so prove an arbitrary leaf.
    pathBit * (1 - pathBit) === 0;

    // The conditional swap needs only one multiplication, because left + right = node + sibling.
    signal left <== node + pathBit * (sibling - node);
    signal right <== node + sibling - left;

    parent <== Poseidon(2)([left, right]);
}

// Enforces that the path ends at the claimed root. This is a separate template because the witness calculator reports
// failures by template name, which lets the prover distinguish a wrong path from malformed input.
template TopIsRoot() {
    signal input top;
    signal input root;

    top === root;
}

template MerkleInclusion(depth) {
    assert(depth >= 1);
    assert(depth <= 32);

    // Public inputs, in this order.
    signal input root;
    signal input externalHash;

    // Private inputs.
    signal input leaf;
    signal input siblings[depth];
    signal input pathBits[depth];

    NonZero()(leaf);

    signal node[depth + 1];
    node[0] <== leaf;
    for (var level = 0; level < depth; level++) {
        node[level + 1] <== PathStep()(node[level], siblings[level], pathBits[level]);
    }
    TopIsRoot()(node[depth], root);

    // externalHash may have any value. It binds the proof to one use, such as a vote or a login, so that the proof
    // cannot be replayed for another. Applications that need no binding pass zero.
    //
    // A public signal that appears in no constraint has the zero polynomial in the QAP, so a proof would verify for
    // every value of it. Setup tools prevent this by adding a row for each public signal, but the circuit should not
    // rely on that. A square is the cheapest non-linear constraint, which the optimizer cannot remove.
    signal externalHashSquared <== externalHash * externalHash;
}
