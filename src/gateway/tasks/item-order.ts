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

/** For each path of an item, the tree's number and then the directions from its root, as words of `ORDER_BITS` bits. */
type Route = readonly number[];

/**
 * Takes the paths of each item, and returns the positions of the items in an order in which consecutive items have the
 * most similar paths. Readers of the database see that order, so it follows the leaf indices only if the request does.
 */
export function provingOrder(items: readonly (readonly PathEnd[])[]): number[] {
  const words = 2 * Math.max(0, ...items.map((paths) => paths.length));
  const routes = items.map((paths) => routeOf(paths, words));
  const routeAt = (position: number | undefined) => routes[position as number] as Route;
  /** Returns, for each item of an order but the last, the length of the prefix that it shares with the next. */
  const sharedBits = (order: readonly number[]): number[] =>
    order.slice(1).map((position, i) => commonPrefixBits(routeAt(order[i]), routeAt(position)));
  const requested = [...routes.keys()];
  const sorted = requested.toSorted((a, b) => compareRoutes(routeAt(a), routeAt(b)));
  const shared = sharedBits(sorted);
  // Exactly the traversals share as many bits as the sorted order does. Results are returned in request order, so they
  // arrive earliest if that is also the proving order.
  if (sum(sharedBits(requested)) === sum(shared)) return requested;

  const traversal: number[] = [];
  /**
   * Appends a range of `sorted` in the order of a depth-first traversal of the binary trie of its routes. Each node's children are
   * visited in random order. That shares as much work as ascending order, but a task's rank, which its ID shows, is not
   * its leaf index even if the batch covers the whole tree.
   */
  function traverse(first: number, last: number): void {
    const depth = commonPrefixBits(routeAt(sorted[first]), routeAt(sorted[last]));
    const areAllEqual = depth === words * ORDER_BITS;
    if (areAllEqual) {
      traversal.push(...sorted.slice(first, last + 1));
      return;
    }
    const cut = shared.indexOf(depth, first);
    const halves = [() => traverse(first, cut), () => traverse(cut + 1, last)];
    if (randomInt(2) === 1) halves.reverse();
    for (const traverseHalf of halves) traverseHalf();
  }
  traverse(0, sorted.length - 1);
  return traversal;
}

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

/** Returns the route of an item, padded with zeros to `words` words. */
function routeOf(paths: readonly PathEnd[], words: number): Route {
  const route = new Array<number>(words).fill(0);
  for (const [i, { treeNumber = 0, leafIndex = 0, key }] of paths.entries()) {
    route[2 * i] = treeNumber;
    route[2 * i + 1] = key === undefined ? leafIndex : directionsOf(key);
  }
  return route;
}

/** The path of a key follows its bits from the least significant, so this function reverses them. */
function directionsOf(key: bigint): number {
  const low = Number(BigInt.asUintN(ORDER_BITS, key));
  let directions = 0;
  for (let bit = 0; bit < ORDER_BITS; bit++) directions = 2 * directions + ((low >> bit) & 1);
  return directions;
}

/** Returns the position of the first word in which two routes differ, or their length. */
function firstDifference(a: Route, b: Route): number {
  let word = 0;
  while (word < a.length && a[word] === b[word]) word += 1;
  return word;
}

function compareRoutes(a: Route, b: Route): number {
  const word = firstDifference(a, b);
  return (a[word] ?? 0) - (b[word] ?? 0);
}

function commonPrefixBits(a: Route, b: Route): number {
  const word = firstDifference(a, b);
  if (word === a.length) return word * ORDER_BITS;
  const unusedBits = 32 - ORDER_BITS;
  return word * ORDER_BITS + Math.clz32((a[word] as number) ^ (b[word] as number)) - unusedBits;
}
