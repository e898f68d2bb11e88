/** Follows the sparse tree of unlocked UTXOs of a Zeto token with nullifiers. Each UTXO is its own key and value. */
const SUBMISSION = 'address indexed submitter, bytes data';

export default {
  events: [
    `UTXOMint(uint256[] outputs, ${SUBMISSION})`,
    `UTXOTransfer(uint256[] inputs, uint256[] outputs, ${SUBMISSION})`,
    `UTXOWithdraw(uint256 amount, uint256[] inputs, uint256 output, ${SUBMISSION})`,
    `UTXOsLocked(uint256[] inputs, uint256[] outputs, uint256[] lockedOutputs, address indexed delegate, ${SUBMISSION})`,
  ],
  root: { call: 'getRoot()' },
  // Zeros pad the outputs to the size of the circuit.
  map: ({ args }) =>
    (args.outputs ?? [args.output]).filter((utxo) => utxo !== 0n).map((utxo) => ({ key: utxo, value: utxo })),
};
