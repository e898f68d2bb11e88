pragma circom 2.1.6;

include "circomlib/circuits/bitify.circom";
include "circomlib/circuits/poseidon.circom";

// Proves that a row of an allocation list gives `amount` to `recipient`. The other rows stay private.
//
// The list is a fixed tree of depth `depth`, and each leaf is Poseidon(recipient, amount, salt).
template Claim(depth) {
    signal input recipient;
    signal input amount;
    signal input salt;
    signal input index;
    signal input siblings[depth];

    // Any path leads to some root, so the contract must compare this one with the root of the list.
    signal output root;
    // A row has exactly one nullifier, which the contract records when it pays.
    signal output nullifier;

    // The leaf commits to both public inputs, so a claim for another recipient or amount leads to another root.
    signal leaf <== Poseidon(3)([recipient, amount, salt]);

    // Num2Bits also proves that index < 2^depth. Otherwise, one row could have several indices and nullifiers.
    signal isRight[depth] <== Num2Bits(depth)(index);
    signal node[depth + 1];
    signal left[depth];
    node[0] <== leaf;
    for (var level = 0; level < depth; level++) {
        left[level] <== node[level] + isRight[level] * (siblings[level] - node[level]);
        node[level + 1] <== Poseidon(2)([left[level], node[level] + siblings[level] - left[level]]);
    }
    root <== node[depth];

    // The index distinguishes equal rows. The salt in the leaf hides the index.
    nullifier <== Poseidon(2)([leaf, index]);
}

component main {public [recipient, amount]} = Claim(16);
