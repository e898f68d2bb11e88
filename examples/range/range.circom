pragma circom 2.1.6;

include "circomlib/circuits/bitify.circom";
include "circomlib/circuits/poseidon.circom";

// Proves that the value inside a public commitment lies between min and max, inclusive.
template Range(bits) {
    // A negative difference must wrap around to a field element of more than `bits` bits.
    assert(bits <= 252);

    signal input commitment;
    signal input min;
    signal input max;
    signal input value;
    signal input salt;

    // Without the commitment, the proof would show only that some number lies in the range.
    signal hash <== Poseidon(2)([value, salt]);
    hash === commitment;

    // Field arithmetic wraps around, so a difference shows the order of two numbers only if both are small.
    _ <== Num2Bits(bits)(min);
    _ <== Num2Bits(bits)(max);
    _ <== Num2Bits(bits)(value);

    // Each difference fits in `bits` bits exactly if it is not negative.
    _ <== Num2Bits(bits)(value - min);
    _ <== Num2Bits(bits)(max - value);
}

component main {public [commitment, min, max]} = Range(32);
