"""Verifies Groth16 proofs over BN254, in the JSON encoding of snarkjs. It is written to be short, and is slow.

    python3 groth16.py DIRECTORY    # verifies results.jsonl with verification_key.json

The verification equation holds for any pairing, so this module uses the simplest, the reduced Tate pairing. That pairing
ignores any part of B outside the subgroup of order R. Such a B proves nothing false, but zkraft and contracts reject it.
"""

import json
import sys
from pathlib import Path

P = 21888242871839275222246405745257275088696311157297823662689037894645226208583
R = 21888242871839275222246405745257275088548364400416034343698204186575808495617
# An element of Fp12 is the 12 coefficients of a polynomial in w, where w^6 = 9 + i, and so w^12 = 18 w^6 - 82.
ONE = [1] + [0] * 11


def multiply(a, b):
    product = [0] * 23
    for i, x in enumerate(a):
        if x:
            for j, y in enumerate(b):
                product[i + j] += x * y
    for i in range(22, 11, -1):
        product[i - 6] += 18 * product[i]
        product[i - 12] -= 82 * product[i]
    return [x % P for x in product[:12]]


def power(base, exponent, operation, identity):
    result = identity
    for bit in f"{exponent:b}":
        result = operation(result, result)
        if bit == "1":
            result = operation(result, base)
    return result


def slope(a, b):
    """Returns the slope of the line through two points of G1, or None if the line is vertical."""
    if a == b:
        return 3 * a[0] ** 2 * pow(2 * a[1], -1, P) % P
    return None if a[0] == b[0] else (b[1] - a[1]) * pow(b[0] - a[0], -1, P) % P


def add(a, b):
    """Adds two points of G1. None is the point at infinity."""
    if a is None or b is None:
        return a or b
    m = slope(a, b)
    if m is None:
        return None
    x = (m * m - a[0] - b[0]) % P
    return x, (m * (a[0] - x) - a[1]) % P


def line(a, b, q):
    """Evaluates the line through a and b at q. The final exponentiation maps a vertical line to 1."""
    m = slope(a, b)
    return ONE if m is None else [y - m * x + (m * a[0] - a[1]) * one for x, y, one in zip(*q, ONE)]


def miller_loop(p, q):
    if p is None:
        return ONE
    value, point = ONE, p
    for bit in f"{R:b}"[1:]:
        value = multiply(line(point, point, q), multiply(value, value))
        point = add(point, point)
        if bit == "1":
            value = multiply(line(point, p, q), value)
            point = add(point, p)
    return value


def element(text, modulus):
    if not 0 <= int(text) < modulus:
        raise ValueError("a number is outside its field")
    return int(text)


def g1(point):
    x, y, z = (element(text, P) for text in point)
    if z != 1 or (y * y - x**3) % P != 3:
        raise ValueError("a point is not on the curve")
    return x, y


def g2(point):
    """Maps the point (x, y) of the twisted curve to (x w^2, y w^3), which is on the curve of G1 over Fp12."""

    def lift(pair, degree):
        real, imaginary = (element(text, P) for text in pair)
        return [{degree: real - 9 * imaginary, degree + 6: imaginary}.get(i, 0) for i in range(12)]

    x, y, z = lift(point[0], 2), lift(point[1], 3), lift(point[2], 0)
    difference = [(a - b) % P for a, b in zip(multiply(y, y), multiply(x, multiply(x, x)))]
    if z != ONE or difference != [3] + [0] * 11:
        raise ValueError("a point is not on the curve")
    return x, y


def verify(key, proof, public_signals):
    """Returns whether e(-A, B) e(alpha, beta) e(inputs, gamma) e(C, delta) = 1. Raises ValueError for malformed input."""
    inputs, *bases = map(g1, key["IC"])
    if len(public_signals) != len(bases):
        raise ValueError(f"the key is for {len(bases)} public signals")
    for base, signal in zip(bases, public_signals):
        inputs = add(inputs, power(base, element(signal, R), add, None))
    x, y = g1(proof["pi_a"])
    product = ONE
    for p, q in [
        ((x, P - y), proof["pi_b"]),
        (g1(key["vk_alpha_1"]), key["vk_beta_2"]),
        (inputs, key["vk_gamma_2"]),
        (g1(proof["pi_c"]), key["vk_delta_2"]),
    ]:
        product = multiply(product, miller_loop(p, g2(q)))
    return power(product, (P**12 - 1) // R, multiply, ONE) == ONE


def verify_directory(directory):
    key = json.loads(Path(directory, "verification_key.json").read_text())
    results = [json.loads(text) for text in Path(directory, "results.jsonl").read_text().splitlines()]
    if not results:
        sys.exit("results.jsonl is empty.")
    for number, result in enumerate(results, 1):
        if "proof" not in result or not verify(key, result["proof"], result["public_signals"]):
            sys.exit(f"Line {number} has no valid proof.")
    print(f"Verified {len(results)} proofs.")


if __name__ == "__main__":
    verify_directory(sys.argv[1])
