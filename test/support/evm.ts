/**
 * Compiles Solidity with solc and runs the contracts in an in-process EVM. The tests and the examples use this module.
 *
 * Only static ABI types are supported: unsigned integers, addresses, booleans and fixed-size arrays of these types.
 */
import { createEVM, type EVM, type EVMRunCallOpts } from '@ethereumjs/evm';
import { bytesToBigInt } from '@ethereumjs/util';
import solc from 'solc';

/** A 256-bit word, or a fixed-size array of words. A string must be decimal or start with `0x`. */
export type AbiValue = bigint | number | string | readonly AbiValue[];

export interface Contract {
  readonly address: string;
  /**
   * Calls a contract function, commits the state changes and returns the first word of the result (1n for `true`). If
   * the function reverts, the promise rejects with an error that contains the revert reason.
   */
  call(functionName: string, ...args: readonly AbiValue[]): Promise<bigint>;
}

interface CompiledContract {
  readonly evm: { bytecode: { object: string }; methodIdentifiers: Record<string, string> };
}

const WORD_BYTES = 32;
const GAS_LIMIT = 16_000_000n;
/**
 * Byte offset of the text in an ABI-encoded `Error(string)`, after the selector, the offset word and the length word.
 */
const REASON_OFFSET = 4 + 2 * WORD_BYTES;

export class LocalChain {
  readonly #evm: Promise<EVM> = createEVM();

  /** Compiles `source`, which cannot import other files, and deploys the named contract with constructor arguments. */
  async deploy(source: string, contractName: string, ...args: readonly AbiValue[]): Promise<Contract> {
    const { bytecode, methodIdentifiers } = compile(source, contractName).evm;
    const { createdAddress: to } = await this.#run({ data: encode(bytecode.object, args) });
    return {
      address: String(to),
      call: async (functionName, ...values) => {
        const method = Object.entries(methodIdentifiers).find(([name]) => name.startsWith(`${functionName}(`));
        if (method === undefined) throw new Error(`${contractName} has no function named ${functionName}`);
        const { execResult } = await this.#run({ to, data: encode(method[1], values) });
        return bytesToBigInt(execResult.returnValue.subarray(0, WORD_BYTES));
      },
    };
  }

  async #run(message: EVMRunCallOpts) {
    const result = await (await this.#evm).runCall({ ...message, gasLimit: GAS_LIMIT });
    const { exceptionError, returnValue } = result.execResult;
    if (exceptionError === undefined) return result;
    const reason = Buffer.from(returnValue.subarray(REASON_OFFSET)).toString().replaceAll('\0', '');
    throw new Error(`${exceptionError.error}: ${reason || 'no reason given'}`);
  }
}

function compile(content: string, contractName: string): CompiledContract {
  const settings = { outputSelection: { '*': { '*': ['evm.bytecode.object', 'evm.methodIdentifiers'] } } };
  const output: {
    errors?: { formattedMessage: string }[];
    contracts?: { main?: Record<string, CompiledContract> };
  } = JSON.parse(solc.compile(JSON.stringify({ language: 'Solidity', sources: { main: { content } }, settings })));
  const contract = output.contracts?.main?.[contractName];
  if (contract !== undefined) return contract;
  const diagnostics = (output.errors ?? []).map(({ formattedMessage }) => formattedMessage);
  throw new Error([`solc produced no contract named ${contractName}`, ...diagnostics].join('\n'));
}

const encode = (prefixHex: string, args: AbiValue): Uint8Array => Buffer.from(prefixHex + hexWords(args), 'hex');

function hexWords(value: AbiValue): string {
  if (typeof value === 'object') return value.map(hexWords).join('');
  const word = BigInt(value);
  if (word !== BigInt.asUintN(8 * WORD_BYTES, word)) throw new RangeError(`${word} does not fit in a uint256`);
  return word.toString(16).padStart(2 * WORD_BYTES, '0');
}
