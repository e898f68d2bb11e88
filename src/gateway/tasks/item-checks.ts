/**
 * Collects the errors of the items of a batch, so that one response names all rejected items.
 *
 * An item passes several checks: its schema, its values, the lookup of its paths and the circuit's inputs. A rejected
 * item skips the later checks, and the other items continue.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { FastifyRequest } from 'fastify';
import { validationError } from '../../common/http/index.ts';
import { BATCH_SIZE_MAX, type ErrorCode, ITEM_ERROR_CHARS_MAX, ZkraftError } from '../../common/index.ts';
import type { RequestAdmission } from '../admission.ts';

declare module 'fastify' {
  interface FastifyRequest {
    /** Set by `checkItemSchemas` on the routes that accept batches. */
    itemChecks: ItemChecks;
  }
}

/** The errors that an item can cause. Any other, such as a lack of memory, fails the request without blaming an item. */
const ITEM_CODES: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'invalid_entry',
  'invalid_external_hash',
  'invalid_input',
  'invalid_leaf',
  'invalid_leaf_index',
  'invalid_request',
  'leaf_not_found',
  'public_signals_mismatch',
  'tree_not_found',
  'tree_version_not_found',
  'wrong_tree_kind',
]);

/** Returns whether `thrown` is a fault of the item that was being checked. The field `inputs` means all items together. */
export const isItemError = (thrown: unknown): thrown is ZkraftError =>
  thrown instanceof ZkraftError && ITEM_CODES.has(thrown.code) && thrown.field !== 'inputs';

/** Memory for the error of one item, and for its part of the response. */
const REJECTION_BYTES = 4 * ITEM_ERROR_CHARS_MAX;
/** Time after which the conversion of a batch yields to the event loop. */
const TURN_MS = 5;

/** The outcome of the checks of one request's items. A request for a single proof fails at its first error. */
export class ItemChecks {
  readonly isBatch: boolean;
  readonly #admission: Pick<RequestAdmission, 'reserve'>;
  /** The first error of each rejected item, by position. */
  readonly #errors = new Map<number, ZkraftError>();

  constructor(isBatch: boolean, admission: Pick<RequestAdmission, 'reserve'>) {
    this.isBatch = isBatch;
    this.#admission = admission;
  }

  /** The positions of the rejected items, in ascending order. */
  get rejected(): number[] {
    return [...this.#errors.keys()].sort((a, b) => a - b);
  }

  isRejected(position: number): boolean {
    return this.#errors.has(position);
  }

  /** Records the error of an item of a batch. Rethrows any other error. */
  reject(position: number, thrown: unknown): void {
    if (!this.isBatch || !isItemError(thrown)) throw thrown;
    if (this.isRejected(position)) return;
    this.#admission.reserve(REJECTION_BYTES);
    this.#errors.set(position, thrown);
  }

  /**
   * Converts the items that have not been rejected, and rejects those for which `convert` throws. The result has
   * `undefined` at the positions of rejected items. Yields to the event loop regularly.
   */
  async map<From, To>(
    items: readonly (From | undefined)[],
    convert: (item: From, position: number) => To | Promise<To>,
  ): Promise<(To | undefined)[]> {
    const converted = new Array<To | undefined>(items.length).fill(undefined);
    let turnStartMs = performance.now();
    for (let position = 0; position < items.length; position++) {
      if (this.isRejected(position)) continue;
      try {
        const result = convert(items[position] as From, position);
        converted[position] = result instanceof Promise ? await result : result;
      } catch (thrown) {
        this.reject(position, thrown);
      }
      if (performance.now() - turnStartMs < TURN_MS) continue;
      await nextTurn();
      turnStartMs = performance.now();
    }
    return converted;
  }

  /** Returns a result of `map` if no item is rejected. Otherwise throws the error of the first one, which lists them all. */
  requireAll<Item>(items: (Item | undefined)[]): Item[] {
    const errors = [...this.#errors].sort(([a], [b]) => a - b);
    const first = errors[0]?.[1];
    if (first === undefined) return items as Item[];
    const details = {
      ...first.details,
      rejected_items: errors.map(([position, { code }]) => ({ position, code })),
      item_errors: errors.map(([, { message }]) => message.slice(0, ITEM_ERROR_CHARS_MAX)),
    };
    throw new ZkraftError(first.code, first.message, { field: first.field, details, quotes: first });
  }
}

/** The lists of a body that have one entry per item, each with an entry that its schema accepts. */
const VALID_ENTRIES = { leaf_indices: 0, items: { external_hash: '0' }, inputs: {}, paths: {} };

/**
 * Sets `request.itemChecks`. Call it before the body is validated.
 *
 * The validation of a body stops at the first violation. This function therefore validates each item by itself, and
 * puts a valid entry in the place of a rejected one.
 */
export function checkItemSchemas(request: FastifyRequest): void {
  const body = Object(request.body);
  const { properties } = Object(request.routeOptions.schema?.body);
  const isBatch = [body.leaf_indices, body.items, body.inputs].some(Array.isArray);
  request.itemChecks = new ItemChecks(isBatch, request.admission);
  for (const [name, validEntry] of Object.entries(VALID_ENTRIES)) {
    const list = body[name];
    const isAllowedList = name in properties && Array.isArray(list) && list.length <= BATCH_SIZE_MAX;
    if (!isAllowedList) continue;
    const validate = request.compileValidationSchema(properties[name].items);
    for (const [position, entry] of list.entries()) {
      if (validate(entry)) continue;
      request.itemChecks.reject(position, validationError(validate.errors ?? [], `/${name}/${position}`));
      list[position] = validEntry;
    }
  }
}
