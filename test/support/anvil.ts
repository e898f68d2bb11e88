/** Runs anvil, Foundry's Ethereum node, for the tests. It mines a block for each transaction unless told otherwise. */
import { createRequire } from 'node:module';
import { Chain } from '../../examples/chain.ts';
import { TestProcess } from './network/process.ts';
import { until } from './polling.ts';

/** A chain on an anvil process of its own, which listens on a free loopback port. */
export class Anvil extends Chain {
  readonly #process: TestProcess;

  private constructor(url: string, process: TestProcess) {
    super(url);
    this.#process = process;
  }

  static async start(flags: readonly string[] = []): Promise<Anvil> {
    // Run the program itself: the launcher in @foundry-rs/anvil cannot pass SIGKILL on.
    const platform = `${process.platform}-${process.arch === 'x64' ? 'amd64' : process.arch}`;
    const command = createRequire(import.meta.url).resolve(`@foundry-rs/anvil-${platform}/bin/anvil`);
    const anvil = new TestProcess('anvil', ['--port', '0', ...flags], { command });
    const address = await new Promise<string>((resolve, reject) => {
      const check = (): void => {
        const listening = /Listening on (\S+)\n/.exec(anvil.stdout)?.[1];
        if (listening === undefined) return;
        anvil.child.stdout?.off('data', check);
        resolve(listening);
      };
      anvil.child.stdout?.on('data', check);
      void anvil.closed.then(() => reject(anvil.failure('did not start')));
    });
    return new Anvil(`http://${address}`, anvil);
  }

  /** Saves the state of the chain, and returns a function that restores it. Only the function's first call has an effect. */
  async snapshot(): Promise<() => Promise<void>> {
    const id = await this.rpc('evm_snapshot');
    return async () => {
      // anvil publishes a receipt before it removes the transaction from its pool. If the chain is reverted in between,
      // anvil can drop the next transaction, whose sender then waits for ever.
      await until(async () => Number((await this.rpc<{ pending: string }>('txpool_status')).pending) === 0);
      await this.rpc('evm_revert', id);
    };
  }

  stop(): Promise<void> {
    return this.#process.kill();
  }
}
