#!/bin/sh
# A project's build script for circuit.r1cs, circuit.wasm, powersoftau.ptau and input.json in the current directory.
set -e
snarkjs groth16 setup circuit.r1cs powersoftau.ptau circuit_0000.zkey
echo 'some text' | snarkjs zkey contribute circuit_0000.zkey circuit_final.zkey --name='First contributor'
snarkjs zkey export verificationkey circuit_final.zkey verification_key.json
snarkjs groth16 fullprove input.json circuit.wasm circuit_final.zkey proof.json public.json
snarkjs groth16 verify verification_key.json public.json proof.json
