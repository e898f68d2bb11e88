/** The order in which the items of a batch are proved. See "The order of a batch" in docs/design/gateway.md. */
import { randomInt } from 'node:crypto';

/** Where a path ends: at a leaf index or, in a sparse tree, at a key. */
export interface PathEnd {
  /** Distinguishes the tree versions of one request. Default 0. */
  readonly treeNumber?: number | undefined;
  readonly leafIndex?: number | undefined;
  readonly key?: bigint | undefined;
}

/** Number of levels by which paths are ordered. It covers every leaf index that a batch can have. */
const ORDER_BITS = 24;

/**
 * Takes the paths of each item, and returns the positions of the items in an order in which consecutive items have the
 * most similar paths. Readers of the database see that order, so it follows the leaf indices only if the request does.
 */
export function provingOrder(items: readonly (readonly PathEnd[])[]): number[] {
  const length = 2 * ORDER_BITS * Math.max(0, ...items.map((paths) => paths.length));
  const routes = items.map((paths) => paths.map(routeOf).join('').padEnd(length, '0'));
  const requested = [...routes.keys()];
  const traversal = randomTraversal(routes, requested);
  // Results are returned in request order, so they arrive earliest if that is also the proving order.
  const isRequestAsGood = sharedTurns(routes, requested) === sharedTurns(routes, traversal);
  return isRequestAsGood ? requested : traversal;
}

const bits = (value: number | bigint = 0): string => value.toString(2).padStart(ORDER_BITS, '0');

/** Returns the tree's number and then the turns from its root, as a string of bits. */
function routeOf({ treeNumber, leafIndex, key }: PathEnd): string {
  if (key === undefined) return bits(treeNumber) + bits(leafIndex);
  // The path of a key follows its bits from the least significant.
  return bits(treeNumber) + [...bits(BigInt.asUintN(ORDER_BITS, key))].reverse().join('');
}

/**
 * Orders positions by a depth-first traversal of the binary trie of their routes, which have equal lengths. Each node's
 * children are visited in random order. That shares as much work as ascending order, but a task's rank, which its ID
 * shows, is not its leaf index even if the batch covers the whole tree.
 */
function randomTraversal(routes: readonly string[], positions: number[], depth = 0): number[] {
  if (positions.every((position) => routes[position] === routes[positions[0] as number])) return positions;
  const halves = ['0', '1'].map((bit) => positions.filter((position) => routes[position]?.[depth] === bit));
  if (randomInt(2) === 1) halves.reverse();
  return halves.flatMap((half) => randomTraversal(routes, half, depth + 1));
}

/** Sums the lengths of the prefixes that consecutive routes have in common. Exactly the traversals give the maximum. */
function sharedTurns(routes: readonly string[], order: readonly number[]): number {
  let sum = 0;
  let previous = '';
  for (const position of order) {
    const route = routes[position] as string;
    for (let i = 0; i < route.length && route[i] === previous[i]; i++) sum += 1;
    previous = route;
  }
  return sum;
}
