/** Proves a chain of links with a local prover. */
import { type Groth16Proof, ZkraftError } from '../../../common/core/index.ts';
import { proveSequentially } from '../../backends/backend.ts';
import type { BatchOptions, CircuitArtifacts, Prover } from '../../types.ts';
import { linkPublicSignals, type TransitionLink, transitionCalldata } from './link.ts';
import type { PlannedLink } from './plan.ts';

export interface ProvedLink {
  readonly link: TransitionLink;
  readonly proof: Groth16Proof;
  readonly publicSignals: readonly string[];
  /** Transaction data for circuits/transition/TransitionTree.sol. */
  readonly calldata: `0x${string}`;
}

/**
 * Proves links and yields them in order. Consecutive links of one circuit are proved as a batch, on all threads.
 * `circuitOf` supplies the keys, and is called once for each circuit ID.
 *
 * Throws the error of the first link that fails, or `prover_aborted`. The links that were already yielded remain valid,
 * so a caller can resume with the remaining links. Leaving the loop early cancels the remaining work.
 */
export async function* proveTransition(
  prover: Prover,
  links: readonly PlannedLink[],
  circuitOf: (circuitId: string) => CircuitArtifacts | Promise<CircuitArtifacts>,
  options: BatchOptions = {},
): AsyncGenerator<ProvedLink, void> {
  const circuits = new Map<string, CircuitArtifacts>();
  for (let from = 0, to = 0; from < links.length; from = to) {
    const circuitId = (links[from] as PlannedLink).link.circuit_id;
    while (links[to]?.link.circuit_id === circuitId) to++;
    const circuit = circuits.get(circuitId) ?? (await circuitOf(circuitId));
    circuits.set(circuitId, circuit);
    const inputs = links.slice(from, to).map(({ input }) => input);
    // Unlike a batch item, a single proof is split across idle threads.
    const items =
      inputs.length === 1
        ? proveSequentially(inputs, (input) => prover.prove(circuit, input, options), options)
        : prover.proveBatch(circuit, inputs, options);
    for await (const item of items) {
      if ('error' in item) throw item.error;
      const { link } = links[from + item.position] as PlannedLink;
      const { proof, publicSignals } = item.result;
      if (publicSignals.join() !== linkPublicSignals(link).join()) {
        const message = `the input of link ${from + item.position} proves another statement than the link; plan the links again`;
        throw new ZkraftError('public_signals_mismatch', message, { field: 'links' });
      }
      yield { link, proof, publicSignals, calldata: transitionCalldata(link, proof) };
    }
  }
}
