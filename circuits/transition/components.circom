pragma circom 2.1.6;

include "poseidon.circom"; // from circomlib

// Templates that the append and update circuits share.

// Decomposes `in` into `width` bits, least significant first, and so enforces 0 <= in < 2^width.
//
// The decomposition is unique because `width` is at most 32, so the sum cannot wrap around the field order.
template Bits(width) {
    signal input in;
    signal output bits[width];

    var sum = 0;
    for (var i = 0; i < width; i++) {
        bits[i] <-- (in >> i) & 1;
        // Without this constraint, one "bit" could absorb any value, so `in` would have no upper bound. A path bit
        // other than 0 or 1 would also turn (node, sibling) into any pair with the same sum. See ReplaceNode.
        bits[i] * (1 - bits[i]) === 0;
        sum += bits[i] * 2 ** i;
    }
    // Without this constraint, the prover could change a position other than the public one.
    sum === in;
}

// Computes the roots of a tree before and after one node is replaced.
//
// Both nodes are hashed up the same siblings, so the two trees are equal outside the replaced node. pathBits are the
// bits of the node's position in its level, least significant first. The caller must constrain them to 0 or 1.
template ReplaceNode(levels) {
    signal input oldNode;
    signal input newNode;
    signal input siblings[levels];
    signal input pathBits[levels];
    signal output oldRoot;
    signal output newRoot;

    // The first index is 0 for the old tree and 1 for the new tree.
    signal node[2][levels + 1];
    signal left[2][levels];
    component hash[2][levels];

    node[0][0] <== oldNode;
    node[1][0] <== newNode;
    for (var tree = 0; tree < 2; tree++) {
        for (var level = 0; level < levels; level++) {
            // The conditional swap needs only one multiplication, because left + right = node + sibling.
            left[tree][level] <== node[tree][level] + pathBits[level] * (siblings[level] - node[tree][level]);
            hash[tree][level] = Poseidon(2);
            hash[tree][level].inputs <== [left[tree][level], node[tree][level] + siblings[level] - left[tree][level]];
            node[tree][level + 1] <== hash[tree][level].out;
        }
    }
    oldRoot <== node[0][levels];
    newRoot <== node[1][levels];
}
