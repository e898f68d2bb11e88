pragma circom 2.1.6;

include "components.circom";

// Proves that leaves of a Merkle tree of fixed depth were replaced.
//
// Statement: setting position indices[i] to newLeaves[i], for i from 0 to n - 1 in this order, turns the tree with root
// `oldRoot` into the tree with root `newRoot`. An index may occur more than once. A zero leaf is a removal. A batch of
// fewer than n updates repeats its last update, which changes nothing.
//
// The tree is that of ../merkle/merkle-inclusion.circom, and the depth is again part of the statement.
//
// The indices and leaves are public signals. The polynomial evaluation of merkle-append.circom would be unsound here: a
// value that a later update overwrites is in neither root, so the prover could choose it after seeing the challenge.
//
// A valid proof is not sufficient. The verifier must also:
//
// - Check that `oldRoot` is its current root.
// - Check that every index is below its current size. Otherwise, an update could fill a position that no append has
//   reached.
// - Check the sequence number of the link. A later update can restore an earlier root, and an old proof is then valid
//   again.
//
// docs/design/trees.md gives the soundness argument. This circuit has not been audited.
template MerkleUpdate(depth, n) {
    assert(depth >= 1);
    assert(depth <= 32);
    assert(n >= 1);

    // Public inputs, in this order.
    signal input oldRoot;
    signal input newRoot;
    signal input indices[n];
    signal input newLeaves[n];

    // Private inputs: the leaf that each update replaces and its siblings, in the tree that the previous update left.
    signal input oldLeaves[n];
    signal input siblings[n][depth];

    component indexBits[n];
    component replace[n];

    var root = oldRoot;
    for (var i = 0; i < n; i++) {
        // The path is derived from the public index, which must therefore be below 2^depth.
        indexBits[i] = Bits(depth);
        indexBits[i].in <== indices[i];

        replace[i] = ReplaceNode(depth);
        replace[i].oldNode <== oldLeaves[i];
        replace[i].newNode <== newLeaves[i];
        replace[i].siblings <== siblings[i];
        replace[i].pathBits <== indexBits[i].bits;

        // Each update starts from the tree that the previous update left. Without this constraint, the prover could
        // choose the siblings, and with them the rest of the tree.
        replace[i].oldRoot === root;
        root = replace[i].newRoot;
    }
    root === newRoot;
}
