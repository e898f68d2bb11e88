/**
 * Follows the sparse tree of a Zeto token with nullifiers. Each UTXO is its own key and value. In the last line, say
 * whether the token is fungible.
 *
 * Written for LFDT-Paladin/zeto at af3c96a.
 */
const SUBMISSION = 'address indexed submitter, bytes data';
const TRANSFER = 'uint256[] inputs, uint256[] outputs';
const ENCRYPTED = `${TRANSFER}, uint256 nonce, uint256[2] publicKey, uint256[] values`;
const LOCK = 'bytes32 indexed txId, bytes32 indexed lockId, address indexed sender, uint256[] inputs';
const UNLOCK = `${LOCK}, uint256[] lockedOutputs, uint256[] outputs, bytes proof, bytes data`;

export const token = ({ isFungible }) => ({
  events: [
    // A deposit also emits this event.
    `UTXOMint(uint256[] outputs, ${SUBMISSION})`,
    // A transfer emits one of these four, depending on the token.
    `UTXOTransfer(${TRANSFER}, ${SUBMISSION})`,
    `UTXOTransferWithEncryptedValues(${ENCRYPTED}, ${SUBMISSION})`,
    `UTXOTransferNonRepudiation(${ENCRYPTED}, uint256[] valuesForAuthority, ${SUBMISSION})`,
    `UTXOTransferWithMlkemEncryptedValues(${TRANSFER}, uint256 nonce, uint256[25] secret, uint256[] values, ${SUBMISSION})`,
    `UTXOWithdraw(uint256 amount, uint256[] inputs, uint256 output, ${SUBMISSION})`,
    `UTXOBurn(uint256[] inputs, uint256 output, ${SUBMISSION})`,
    `ZetoLockCreated(${LOCK}, uint256[] outputs, uint256[] lockedOutputs, bytes proof, bytes data)`,
    `ZetoLockSpent(${UNLOCK})`,
    `ZetoLockCancelled(${UNLOCK})`,
  ],
  root: { call: 'getRoot()' },
  map({ name, args: { output, outputs = [output], lockedOutputs = [] } }) {
    // Locked outputs enter the tree only when a fungible token spends or cancels a lock.
    const utxos = isFungible && name !== 'ZetoLockCreated' ? [...lockedOutputs, ...outputs] : outputs;
    // Zeros pad the outputs to the size of the circuit.
    return utxos.filter((utxo) => utxo !== 0n).map((utxo) => ({ key: utxo, value: utxo }));
  },
});

export default token({ isFungible: true });
