pragma circom 2.1.6;

include "components.circom";

// Proves that leaves were appended to a Merkle tree of fixed depth.
//
// Statement: positions start to start + count - 1 lie in one aligned subtree of n leaves. In the tree with root
// `oldRoot`, that subtree holds zero from `start` on. Writing some values v[0], ..., v[count - 1] to these positions
// gives the tree with root `newRoot`, and
//
//     evaluation = v[0] * challenge^(count - 1) + ... + v[count - 2] * challenge + v[count - 1].
//
// The tree is that of ../merkle/merkle-inclusion.circom, and the depth is again part of the statement.
//
// A valid proof is not sufficient. The circuit accepts any challenge, and it does not know the size of the tree. The
// verifier must also:
//
// - Check that `count` is the number of published leaves and that each leaf is below the field order r.
// - Compute challenge = keccak256(oldRoot, newRoot, start, count, leaves) mod r, and `evaluation` from the published
//   leaves. A prover that chooses the challenge can make two different lists evaluate to the same value.
// - Check that `oldRoot` is its current root and `start` is its current size. A removed leaf is zero, like an unused
//   position, so the circuit alone prevents neither a gap nor the reuse of a removed position.
//
// docs/design/trees.md gives the soundness argument. This circuit has not been audited.

// Sets mask[i] to 1 if i < length and to 0 otherwise, and so enforces 0 <= length <= n.
template PrefixMask(n) {
    signal input length;
    signal output mask[n];

    var previous = 1;
    var sum = 0;
    for (var i = 0; i < n; i++) {
        mask[i] <-- i < length ? 1 : 0;
        // Each entry is 0 or equals the previous entry, so the mask is a run of ones followed by zeros. Without this
        // constraint, the prover could select any `length` positions.
        mask[i] * (previous - mask[i]) === 0;
        previous = mask[i];
        sum += mask[i];
    }
    // Without this constraint, the run could have any length.
    sum === length;
}

// Computes the root of a complete tree of n leaves.
template SubtreeRoot(n) {
    signal input leaves[n];
    signal output root;

    // The leaves come first, then each level from left to right. Node n + i is the parent of nodes 2i and 2i + 1.
    signal node[2 * n - 1];
    component hash[n - 1];

    for (var i = 0; i < n; i++) {
        node[i] <== leaves[i];
    }
    for (var i = 0; i < n - 1; i++) {
        hash[i] = Poseidon(2);
        hash[i].inputs <== [node[2 * i], node[2 * i + 1]];
        node[n + i] <== hash[i].out;
    }
    root <== node[2 * n - 2];
}

// `height` is the height of the subtree, so one proof appends at most n = 2^height leaves.
template MerkleAppend(depth, height) {
    assert(depth >= 1);
    assert(depth <= 32);
    assert(height <= depth);
    var n = 2 ** height;

    // Public inputs, in this order.
    signal input oldRoot;
    signal input newRoot;
    signal input start;
    signal input count;
    signal input challenge;
    signal input evaluation;

    // Private inputs: all leaves of the subtree after the append, and the siblings from the subtree's root up.
    signal input leaves[n];
    signal input siblings[depth - height];

    // The low bits of `start` are its offset in the subtree, and the high bits are the path of the subtree.
    component startBits = Bits(depth);
    startBits.in <== start;
    var offset = 0;
    for (var i = 0; i < height; i++) {
        offset += startBits.bits[i] * 2 ** i;
    }

    // Enforces 1 <= count <= n. With count = 0, a proof would change nothing and could be replayed. With a negative
    // count, that is r - k, the two masks below would no longer be nested.
    component countBits = Bits(height);
    countBits.in <== count - 1;

    // The second mask also enforces offset + count <= n, so an append cannot cross the end of the subtree.
    component isOld = PrefixMask(n);
    component isUsed = PrefixMask(n);
    isOld.length <== offset;
    isUsed.length <== offset + count;

    signal oldLeaves[n];
    signal horner[n];
    signal sum[n + 1];
    sum[0] <== 0;
    for (var i = 0; i < n; i++) {
        // The evaluation does not cover the positions from start + count on. Without this constraint, the prover could
        // put an unpublished leaf there.
        leaves[i] * (1 - isUsed.mask[i]) === 0;

        // The old subtree is derived from the new one. The leaves before `start` are therefore unchanged, and the
        // positions that receive new leaves were zero.
        oldLeaves[i] <== leaves[i] * isOld.mask[i];

        // Horner's rule. The sum advances only at the appended positions, where the difference of the masks is 1.
        horner[i] <== sum[i] * challenge + leaves[i];
        sum[i + 1] <== sum[i] + (isUsed.mask[i] - isOld.mask[i]) * (horner[i] - sum[i]);
    }
    // This is the only constraint that ties the leaves in the tree to the published leaves.
    sum[n] === evaluation;

    component oldSubtree = SubtreeRoot(n);
    component newSubtree = SubtreeRoot(n);
    oldSubtree.leaves <== oldLeaves;
    newSubtree.leaves <== leaves;

    component replace = ReplaceNode(depth - height);
    replace.oldNode <== oldSubtree.root;
    replace.newNode <== newSubtree.root;
    for (var level = 0; level < depth - height; level++) {
        replace.siblings[level] <== siblings[level];
        replace.pathBits[level] <== startBits.bits[height + level];
    }
    replace.oldRoot === oldRoot;
    replace.newRoot === newRoot;
}
