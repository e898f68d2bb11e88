/**
 * Compiles Solidity with solc and runs the contracts in an in-process EVM. The tests and the examples use this module.
 *
 * The supported ABI types are unsigned integers, addresses, booleans, fixed-size arrays of these types, and arguments
 * that are dynamic arrays of words.
 */
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { createEVM, type EVM, type EVMRunCallOpts } from '@ethereumjs/evm';
import { bytesToBigInt, createAddressFromString } from '@ethereumjs/util';
import solc from 'solc';

type Word = bigint | number | string;
/** A 256-bit word, or a fixed-size array of words. A string must be decimal or start with `0x`. */
export type AbiValue = Word | readonly AbiValue[];
/** An argument of a function or constructor. A dynamic array is written as `{ dynamic: [...] }`. */
export type AbiArgument = AbiValue | { readonly dynamic: readonly Word[] };

export interface Contract {
  readonly address: string;
  /**
   * Calls a contract function, commits the state changes and returns the first word of the result (1n for `true`). If
   * the function reverts, the promise rejects with an error that contains the revert reason.
   */
  call(functionName: string, ...args: readonly AbiArgument[]): Promise<bigint>;
  /**
   * Sends a transaction with encoded calldata, and rejects as `call` does. `gas` includes the base cost and the
   * calldata, and does not deduct refunds.
   */
  send(calldata: string, options?: { readonly from?: string }): Promise<{ gas: bigint }>;
}

interface CompiledContract {
  readonly evm: { bytecode: { object: string }; methodIdentifiers: Record<string, string> };
}

/** The account that sends all transactions by default. */
export const DEFAULT_SENDER = `0x${'a1'.repeat(20)}`;
const WORD_BYTES = 32;
const GAS_LIMIT = 16_000_000n;
const TRANSACTION_GAS = 21_000n;
/**
 * Byte offset of the text in an ABI-encoded `Error(string)`, after the selector, the offset word and the length word.
 */
const REASON_OFFSET = 4 + 2 * WORD_BYTES;

const compiled = new Map<string, CompiledContract>();

export class LocalChain {
  readonly #evm: Promise<EVM> = createEVM();

  /** Compiles `source`, which cannot import other files, and deploys the named contract with constructor arguments. */
  async deploy(source: string, contractName: string, ...args: readonly AbiArgument[]): Promise<Contract> {
    const contract = compiled.get(contractName + source) ?? compile(source, contractName);
    compiled.set(contractName + source, contract);
    const { bytecode, methodIdentifiers } = contract.evm;
    const { createdAddress: to } = await this.#run({ data: encode(bytecode.object, args) });
    return {
      address: String(to),
      call: async (functionName, ...values) => {
        const method = Object.entries(methodIdentifiers).find(([name]) => name.startsWith(`${functionName}(`));
        if (method === undefined) throw new Error(`${contractName} has no function named ${functionName}`);
        const { execResult } = await this.#run({ to, data: encode(method[1], values) });
        return bytesToBigInt(execResult.returnValue.subarray(0, WORD_BYTES));
      },
      send: async (calldata, { from } = {}) => {
        const data = Buffer.from(calldata.slice(2), 'hex');
        const { executionGasUsed } = (await this.#run({ to, data }, from)).execResult;
        // EIP-7623: a token of calldata costs 4 gas, or 10 gas instead of the execution if that is more.
        const tokens = data.reduce((sum, byte) => sum + (byte === 0 ? 1n : 4n), 0n);
        const standard = 4n * tokens + executionGasUsed;
        return { gas: TRANSACTION_GAS + (standard > 10n * tokens ? standard : 10n * tokens) };
      },
    };
  }

  async #run(message: EVMRunCallOpts, from = DEFAULT_SENDER) {
    const evm = await this.#evm;
    // Start a new transaction, in which accounts and storage slots are cold again (EIP-2929).
    await evm.journal.cleanup();
    evm.stateManager.originalStorageCache.clear();
    const result = await evm.runCall({ ...message, caller: createAddressFromString(from), gasLimit: GAS_LIMIT });
    const { exceptionError, returnValue } = result.execResult;
    if (exceptionError === undefined) return result;
    const reason = Buffer.from(returnValue.subarray(REASON_OFFSET)).toString().replaceAll('\0', '');
    throw new Error(`${exceptionError.error}: ${reason || 'no reason given'}`);
  }
}

export const TRANSITION_TREE_SOURCE = readFileSync(
  join(
    dirname(createRequire(import.meta.url).resolve('zkraft/package.json')),
    'circuits/transition/TransitionTree.sol',
  ),
  'utf8',
);

/**
 * Deploys an empty TransitionTree that `DEFAULT_SENDER` may change. `verifierSources` maps the ID of each accepted
 * circuit to its Verifier.sol. The circuits must have the same depth.
 */
export async function deployTransitionTree(
  chain: LocalChain,
  verifierSources: Readonly<Record<string, string>>,
  source = TRANSITION_TREE_SOURCE,
): Promise<Contract> {
  const circuits: { type: string; depth: string; capacity: string; address: string }[] = [];
  for (const [circuitId, verifier] of Object.entries(verifierSources)) {
    const [, type = '', depth = '', capacity = ''] = circuitId.split('-');
    circuits.push({ type, depth, capacity, address: (await chain.deploy(verifier, 'Groth16Verifier')).address });
  }
  const lists = ['append', 'update'].flatMap((type) => {
    const ofType = circuits.filter((circuit) => circuit.type === type);
    return [{ dynamic: ofType.map(({ capacity }) => capacity) }, { dynamic: ofType.map(({ address }) => address) }];
  });
  return await chain.deploy(source, 'TransitionTree', circuits[0]?.depth ?? 0, DEFAULT_SENDER, ...lists);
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

function encode(prefixHex: string, args: readonly AbiArgument[]): Uint8Array {
  const isDynamic = (arg: AbiArgument) => typeof arg === 'object' && 'dynamic' in arg;
  const headLength = args.reduce<number>((length, arg) => length + hexWords(isDynamic(arg) ? 0 : arg).length, 0);
  let [head, tail] = ['', ''];
  for (const arg of args) {
    head += hexWords(isDynamic(arg) ? (headLength + tail.length) / 2 : arg);
    if (isDynamic(arg)) tail += hexWords([arg.dynamic.length, arg.dynamic]);
  }
  return Buffer.from(prefixHex + head + tail, 'hex');
}

function hexWords(value: AbiValue): string {
  if (typeof value === 'object') return value.map(hexWords).join('');
  const word = BigInt(value);
  if (word !== BigInt.asUintN(8 * WORD_BYTES, word)) throw new RangeError(`${word} does not fit in a uint256`);
  return word.toString(16).padStart(2 * WORD_BYTES, '0');
}
