pragma circom 2.1.6;

include "circomlib/circuits/bitify.circom";
include "circomlib/circuits/poseidon.circom";

// Proves that a row of an allocation list gives `amount` to `recipient`. The other rows stay private.
//
// The list is a fixed tree of depth `depth`, and each leaf is Poseidon(recipient, amount, salt).
//
// The recipient is also the nullifier, which the contract records when it pays. It is public anyway, so a hash of it would
// hide nothing. A nullifier that depended on the amount, the salt or the index would change with the list, and the contract
// would pay the member again.
template Claim(depth) {
    signal input recipient;
    signal input amount;
    signal input salt;
    signal input index;
    signal input siblings[depth];

    // Any path leads to some root, so the contract must compare this one with the root of the list.
    signal output root;

    // The leaf commits to both public inputs, so a claim for another recipient or amount leads to another root.
    signal leaf <== Poseidon(3)([recipient, amount, salt]);

    // Num2Bits constrains each of these to 0 or 1. With other values, a path could lead from any leaf to the root.
    signal isRight[depth] <== Num2Bits(depth)(index);
    signal node[depth + 1];
    signal left[depth];
    node[0] <== leaf;
    for (var level = 0; level < depth; level++) {
        left[level] <== node[level] + isRight[level] * (siblings[level] - node[level]);
        node[level + 1] <== Poseidon(2)([left[level], node[level] + siblings[level] - left[level]]);
    }
    root <== node[depth];
}

component main {public [recipient, amount]} = Claim(16);
