/**
 * Compiles Solidity with solc, and deploys and calls contracts on a development node such as anvil. The node signs the
 * transactions with its own accounts. The examples and the tests use this module in place of Foundry or Hardhat.
 */
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { setTimeout as sleep } from 'node:timers/promises';
import { createContract, decodeError, deployContract, type parseAbi } from 'micro-eth-signer/abi.js';

type Abi = ReturnType<typeof parseAbi>;
type AbiItem = Abi[number];
type Parameter = NonNullable<AbiItem['inputs']>[number];

export interface CompiledContract {
  readonly abi: Abi;
  /** Creation code in hexadecimal. It contains a placeholder for the address of each linked library. */
  readonly bytecode: string;
}

export interface Receipt {
  readonly blockNumber: number;
  readonly gas: bigint;
}

const require = createRequire(import.meta.url);
/** The gas limit of every transaction, which is the maximum on Ethereum (EIP-7825). */
const GAS = `0x${(2 ** 24).toString(16)}`;
const RECEIPT_POLL_MS = 5;

/** Compiles one contract of `source` with the optimizer. By default, imports are resolved as npm packages. */
export function compile(source: string, contractName: string, sourceName = 'main.sol', load = read): CompiledContract {
  const settings = {
    optimizer: { enabled: true },
    outputSelection: { [sourceName]: { [contractName]: ['abi', 'evm.bytecode.object'] } },
  };
  const request = JSON.stringify({ language: 'Solidity', sources: { [sourceName]: { content: source } }, settings });
  const output = JSON.parse(require('solc').compile(request, { import: (path: string) => ({ contents: load(path) }) }));
  const contract = output.contracts?.[sourceName]?.[contractName];
  if (contract !== undefined) return { abi: contract.abi, bytecode: contract.evm.bytecode.object };
  const diagnostics = (output.errors ?? []).map((error: { formattedMessage: string }) => error.formattedMessage);
  throw new Error([`solc produced no contract named ${contractName}`, ...diagnostics].join('\n'));
}

const read = (packagePath: string): string => readFileSync(require.resolve(packagePath), 'utf8');

export class Chain {
  readonly url: string;

  constructor(url = process.env.ETH_RPC_URL ?? 'http://127.0.0.1:8545') {
    this.url = url;
  }

  /** Calls a JSON-RPC method. If the node reports an error, rejects with an error whose `cause` is the node's `data`. */
  async rpc<Result = string>(method: string, ...params: unknown[]): Promise<Result> {
    const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params });
    const response = await fetch(this.url, { method: 'POST', headers: { 'content-type': 'application/json' }, body });
    const { result, error } = (await response.json()) as { result: Result; error?: { message: string; data?: string } };
    if (error !== undefined) throw new Error(error.message, { cause: error.data });
    return result;
  }

  /** Returns the node's accounts. The first one sends a transaction unless the transaction names another. */
  accounts(): Promise<string[]> {
    return this.rpc('eth_accounts');
  }

  /** Sends a transaction and waits until it is mined. Rejects with the reason if it reverts. */
  async transact(
    transaction: { readonly to?: string; readonly from?: string; readonly data?: string; readonly value?: bigint },
    abi?: Abi,
  ): Promise<Receipt & { readonly contractAddress: string }> {
    const from = transaction.from ?? (await this.accounts())[0];
    const request = { ...transaction, from, gas: GAS, value: `0x${(transaction.value ?? 0n).toString(16)}` };
    const hash = await this.rpc('eth_sendTransaction', request);
    for (; ; await sleep(RECEIPT_POLL_MS)) {
      type Mined = Record<'status' | 'blockNumber' | 'gasUsed' | 'contractAddress', string>;
      const mined = await this.rpc<Mined | null>('eth_getTransactionReceipt', hash);
      if (mined === null) continue;
      if (mined.status === '0x1') {
        const { blockNumber, gasUsed, contractAddress } = mined;
        return { blockNumber: Number(blockNumber), gas: BigInt(gasUsed), contractAddress };
      }
      // A receipt has no reason, so repeat the transaction as a call.
      await this.call(request, abi);
      throw new Error('reverted');
    }
  }

  /** Runs a call without a transaction, and returns its output in hexadecimal. Rejects with the reason if it reverts. */
  call(request: object, abi?: Abi): Promise<string> {
    return this.rpc('eth_call', request, 'latest').catch((error: Error) => {
      const reason = typeof error.cause === 'string' ? decodeError(error.cause, abi) : undefined;
      throw reason === undefined ? error : new Error(`reverted: ${reason.message}`);
    });
  }

  async deploy({ abi, bytecode }: CompiledContract, ...args: readonly unknown[]): Promise<Contract> {
    const item = abi.find(({ type }) => type === 'constructor');
    const data = item?.inputs?.length
      ? deployContract([unnamed(item)], bytecode, coerceAll(item, args))
      : `0x${bytecode}`;
    return new Contract(this, (await this.transact({ data }, abi)).contractAddress, abi);
  }
}

/** A deployed contract. Arguments are positional; an integer can be a bigint, a number or a string, and a struct is an object. */
export class Contract {
  readonly chain: Chain;
  readonly address: string;
  readonly abi: Abi;

  constructor(chain: Chain, address: string, abi: Abi) {
    this.chain = chain;
    this.address = address;
    this.abi = abi;
  }

  /** Returns the result of a function without changing the chain. */
  async call<Result = bigint>(name: string, ...args: readonly unknown[]): Promise<Result> {
    const output = await this.chain.call({ to: this.address, data: this.encode(name, ...args) }, this.abi);
    return this.#function(name, args).coder.decodeOutput(Buffer.from(output.slice(2), 'hex')) as Result;
  }

  /** Calls a function in a transaction. */
  send(name: string, ...args: readonly unknown[]): Promise<Receipt> {
    return this.chain.transact({ to: this.address, data: this.encode(name, ...args) }, this.abi);
  }

  /** Returns the calldata of a function call, in hexadecimal. */
  encode(name: string, ...args: readonly unknown[]): string {
    const { item, coder } = this.#function(name, args);
    return `0x${Buffer.from(coder.encodeInput(coerceAll(item, args))).toString('hex')}`;
  }

  #function(name: string, args: readonly unknown[]) {
    const item = this.abi.find((f) => f.type === 'function' && f.name === name && f.inputs?.length === args.length);
    const coder = item && createContract([unnamed(item)])[name];
    if (!item || !coder) throw new Error(`the contract has no function ${name} with ${args.length} arguments`);
    return { item, coder };
  }
}

/** Removes the names of a function's parameters, so that the ABI library takes the arguments as a list. */
const unnamed = (item: AbiItem): AbiItem => ({
  ...item,
  inputs: item.inputs?.map((input) => ({ ...input, name: '' })),
});

function coerceAll({ inputs = [] }: AbiItem, args: readonly unknown[]): unknown {
  const values = inputs.map((input, i) => coerce(input, args[i]));
  return values.length < 2 ? values[0] : values;
}

/** Converts the integers in an argument to bigints. */
function coerce(parameter: Parameter, value: unknown): unknown {
  if (Array.isArray(value)) return value.map((element) => coerce(parameter, element));
  if (parameter.type.startsWith('uint')) return BigInt(value as string);
  const fields = parameter.components?.map((field) => [field.name, coerce(field, Object(value)[field.name ?? ''])]);
  return fields === undefined ? value : Object.fromEntries(fields);
}

/** Compiles a contract of the package @semaphore-protocol/contracts, given its path without `.sol`. */
export function compileSemaphore(path = 'Semaphore'): CompiledContract {
  const sourceName = `@semaphore-protocol/contracts/${path}.sol`;
  return compile(read(sourceName), path.replace(/.*\//, ''), sourceName);
}

/** Deploys `contract` after the PoseidonT3 library of poseidon-solidity, which must be its only linked library. */
export async function deployWithPoseidon(chain: Chain, contract: CompiledContract, ...args: readonly unknown[]) {
  const { contractAddress } = await chain.transact({ data: require('poseidon-solidity').PoseidonT3.bytecode });
  const bytecode = contract.bytecode.replaceAll(/__\$\w+\$__/g, contractAddress.slice(2));
  return await chain.deploy({ ...contract, bytecode }, ...args);
}

/** Deploys Semaphore v4 with its verifier, which holds the keys from Semaphore's ceremony. */
export async function deploySemaphore(chain: Chain): Promise<Contract> {
  const verifier = await chain.deploy(compileSemaphore('base/SemaphoreVerifier'));
  return await deployWithPoseidon(chain, compileSemaphore(), verifier.address);
}
