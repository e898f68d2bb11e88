/** Compiles and deploys the reference contract, circuits/transition/TransitionTree.sol. */
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { type Chain, type Contract, compile } from '../chain.ts';

const packageRoot = dirname(createRequire(import.meta.url).resolve('zkraft/package.json'));
const source = readFileSync(join(packageRoot, 'circuits/transition/TransitionTree.sol'), 'utf8');
export const TRANSITION_TREE = compile(source, 'TransitionTree');

/**
 * Deploys an empty TransitionTree that the chain's first account may change. `verifierSources` maps the ID of each
 * accepted circuit to its Verifier.sol. The circuits must have the same depth.
 */
export async function deployTransitionTree(
  chain: Chain,
  verifierSources: Readonly<Record<string, string>>,
): Promise<Contract> {
  const circuits: { type: string; depth: string; capacity: string; address: string }[] = [];
  for (const [circuitId, verifier] of Object.entries(verifierSources)) {
    const [, type = '', depth = '', capacity = ''] = circuitId.split('-');
    const { address } = await chain.deploy(compile(verifier, 'Groth16Verifier'));
    circuits.push({ type, depth, capacity, address });
  }
  const lists = ['append', 'update'].flatMap((type) => {
    const ofType = circuits.filter((circuit) => circuit.type === type);
    return [ofType.map(({ capacity }) => capacity), ofType.map(({ address }) => address)];
  });
  const [sender] = await chain.accounts();
  return await chain.deploy(TRANSITION_TREE, circuits[0]?.depth ?? 0, sender, ...lists);
}
