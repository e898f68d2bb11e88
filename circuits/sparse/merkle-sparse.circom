pragma circom 2.1.6;

include "poseidon.circom"; // from circomlib

// Proves that a key is present in an iden3 sparse Merkle tree with a given value, or that it is absent.
//
// A node of the tree is 0 (an empty subtree), Poseidon(key, value, 1) (a leaf), or Poseidon(left, right) (an inner
// node). A lookup starts at the root, and at level i takes the right child if bit i of the key is 1. It ends at the
// first node that is not an inner node. The key is present exactly if that node is a leaf with this key.
//
// The circuit repeats the lookup. A node has only one interpretation, unless the prover finds a preimage of 0 or a
// collision within or between the two hashes. An inner node therefore cannot pass for a leaf or an empty subtree, and a
// path can neither end early nor continue below its end. Each root has one provable answer for each key.

// Decomposes `in` into the 254 bits of its canonical value, least significant first.
//
// 2^254 exceeds the field order r, so a key below 2^254 - r also has the bits of key + r. Those bits select another path,
// on which a present key would appear absent. The template therefore compares the bits with those of r - 1, from the top.
template CanonicalBits() {
    signal input in;
    signal output bits[254];

    // isTight[i] is 1 if the bits from i upwards equal those of r - 1, and 0 if they form a smaller number.
    signal isTight[255];
    isTight[254] <== 1;
    var sum = 0;
    for (var i = 253; i >= 0; i--) {
        var limit = (-1 >> i) & 1;
        bits[i] <-- (in >> i) & 1;
        // A bit is 0 or `largest`, which is 1 unless that would make the number exceed r - 1. Any other value would also
        // let PathToRoot turn (node, sibling) into any pair with the same sum.
        var largest = 1 - (1 - limit) * isTight[i + 1];
        bits[i] * (largest - bits[i]) === 0;
        // Where the limit has a 0, the line above has made the bit equal to it, so this needs no product.
        isTight[i] <== isTight[i + 1] * (limit * bits[i] + 1 - limit);
        sum += bits[i] * 2 ** i;
    }
    // Without this constraint, the prover could follow the path of any other key.
    sum === in;
}

// Computes the node at which the lookup must end for the claim to be true. There are three cases:
//
//   exists  isOld0  end
//   1       0       the leaf (key, value)
//   0       0       the leaf (oldKey, oldValue) of another key
//   0       1       an empty subtree
template EndNode() {
    signal input key;
    signal input exists;
    signal input value;
    signal input oldKey;
    signal input oldValue;
    signal input isOld0;
    signal output end;

    // A verifier may read any non-zero value as presence, and a value other than 0 or 1 would mix the two keys below.
    exists * (1 - exists) === 0;
    // isOld0 is 0 or 1 - exists. If it were free, the last product could turn a leaf into any node. If it could be 1 with
    // exists, an empty subtree would prove presence.
    isOld0 * (1 - exists - isOld0) === 0;
    // An absent key has the value 0. Otherwise a proof of absence could publish any value.
    value * (1 - exists) === 0;

    // The right side is 1 only in the second case, in which the difference of the keys must have an inverse. Otherwise
    // a key's own leaf would prove its absence. The other key's bits need no check: the path is that of `key`, and it can
    // end at only one node.
    signal inverse <-- key != oldKey ? (1 - exists - isOld0) / (key - oldKey) : 0;
    inverse * (key - oldKey) === 1 - exists - isOld0;

    // The cases share one hash. These two products bind the leaf of a present key to the public key and value.
    signal leafKey <== oldKey + exists * (key - oldKey);
    signal leafValue <== oldValue + exists * (value - oldValue);
    component leaf = Poseidon(3);
    leaf.inputs <== [leafKey, leafValue, 1];
    end <== leaf.out * (1 - isOld0);
}

// Computes the root above `end`, which is at any level from 0 (the root itself) to `levels`. Siblings and bits are listed
// from the root downwards. The caller must constrain the bits to 0 or 1.
template PathToRoot(levels) {
    signal input end;
    signal input siblings[levels];
    signal input bits[levels];
    signal output root;

    // In an honest path, the last sibling is not empty, and zeros follow it. This only guides the witness calculator.
    var length = 0;
    for (var level = 0; level < levels; level++) {
        if (siblings[level] != 0) length = level + 1;
    }

    // The path ends at the first level whose isInner is 0, or else at the last level. The flags need not be bits, because
    // the constraints depend only on which of them are 0. Nothing below the end affects the root. The calculator puts
    // zeros there, so those levels have the same values in most proofs, and a batch proves them only once.
    signal isInner[levels];
    signal node[levels + 1];
    signal left[levels];
    component hash[levels];
    for (var level = 0; level < levels; level++) isInner[level] <-- level < length;
    node[levels] <-- length == levels ? end : 0;
    for (var level = levels - 1; level >= 0; level--) {
        // The conditional swap needs only one multiplication, because left + right = node + sibling.
        left[level] <== node[level + 1] + bits[level] * (siblings[level] - node[level + 1]);
        hash[level] = Poseidon(2);
        hash[level].inputs <== [left[level], node[level + 1] + siblings[level] - left[level]];
        node[level] <-- level < length ? hash[level].out : (level == length ? end : 0);
        // Each node above the end is the hash of its children.
        isInner[level] * (node[level] - hash[level].out) === 0;
    }
    // The flags start from a constant 1 and finish with a constant 0, so there is a first 0. The flag changes there,
    // which makes that node equal to `end`.
    var above = 1;
    for (var level = 0; level <= levels; level++) {
        var here = 0;
        if (level < levels) here = isInner[level];
        (above - here) * (node[level] - end) === 0;
        above = here;
    }
    root <== node[0];
}

template MerkleSparse(depth) {
    assert(depth >= 2);
    assert(depth <= 254);

    // Public inputs, in this order.
    signal input root;
    signal input key;
    signal input exists;
    signal input value;
    signal input externalHash;

    // Private inputs: the fields of a lookup. A leaf is at most depth - 1 levels below the root, so the last sibling is
    // always 0 and is not used.
    signal input siblings[depth];
    signal input oldKey;
    signal input oldValue;
    signal input isOld0;

    component keyBits = CanonicalBits();
    keyBits.in <== key;

    component claim = EndNode();
    claim.key <== key;
    claim.exists <== exists;
    claim.value <== value;
    claim.oldKey <== oldKey;
    claim.oldValue <== oldValue;
    claim.isOld0 <== isOld0;

    component path = PathToRoot(depth - 1);
    path.end <== claim.end;
    for (var level = 0; level < depth - 1; level++) {
        path.siblings[level] <== siblings[level];
        path.bits[level] <== keyBits.bits[level];
    }
    // Without this constraint, the path could belong to any tree.
    path.root === root;

    // Binds the proof to externalHash, which may have any value. See merkle-inclusion.circom.
    signal externalHashSquared <== externalHash * externalHash;
}
