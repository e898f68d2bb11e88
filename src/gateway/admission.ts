/**
 * The resources that a gateway's clients share, and what each request holds of them. See "Admission" in
 * docs/design/gateway.md.
 *
 * Every route under /api/v1 is covered without code of its own: a request is counted once it is authenticated, reserves
 * memory as its JSON body arrives, runs its handler in a slot, and reserves memory for a large response. A route
 * that stores something also reserves its owner's quotas.
 */
import type { Server, Socket } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { FastifyRequest } from 'fastify';
import { bodyTooLarge, type HttpServer, parseJsonRequest } from '../common/http/index.ts';
import { formatBytes, type Grant, type ResourceOptions, SharedResource, ZkraftError } from '../common/index.ts';
import type { Settings } from '../config/index.ts';
import { AUDIT_BYTES, TREE_WRITERS_MAX } from '../store/index.ts';
import type { QuotaAccount, Quotas } from './quotas.ts';

declare module 'fastify' {
  interface FastifyRequest {
    /** What the request holds of the shared resources. Set on every route under /api/v1. */
    admission: RequestAdmission;
  }
  interface FastifyContextConfig {
    /** Whether the route stores log rows that no other quota check covers. It is then rejected at the storage quota. */
    addsToLogs?: boolean;
  }
}

const MIB = 2 ** 20;
/** Copies of a JSON body that can exist at once: its chunks, their concatenation, the text and the parsed strings. */
const JSON_COPIES = 4;
/** Memory for one parsed JSON value, which can take as little as two bytes of the body. */
const JSON_VALUE_BYTES = 64;
/** Memory for the objects of a chunk. A client can send its body in chunks of one byte. */
export const CHUNK_OVERHEAD_BYTES = 256;
/** Size up to which a body is parsed without waiting for a turn, and a response is sent without a reservation. */
const SMALL_BYTES = 16 * 1024;
/** Memory for the chunks of a download that have been read and not yet sent. */
const DOWNLOAD_BYTES = MIB;
/** Parsing that blocks the event loop for longer than this is followed by a pause of the same length. */
const LONG_PARSE_MS = 10;
/** Maximum number of connections that are accepted in a row while admitted work waits. */
const ACCEPTS_MAX = 256;

interface AdmissionLimits extends Pick<Settings, 'server.body_limit_bytes' | 'database.max_open_conns'> {
  readonly requestsMax: number;
  readonly longPollsMax: number;
  readonly memoryBytesMax: number;
  readonly inlineTreesMax: number;
  readonly notificationLimits: { readonly concurrency: number };
}

/** The amounts for all clients together. One client gets at most half of each. */
const resourceTable = (limits: AdmissionLimits) =>
  ({
    requests: { total: limits.requestsMax, unit: 'requests in progress' },
    memory: {
      // A raised body limit raises the total, so that a body of that size fits beside another client's full share.
      total: Math.max(limits.memoryBytesMax, 5 * JSON_COPIES * limits['server.body_limit_bytes']),
      unit: 'bytes of memory for requests and responses',
      remedy: 'retry later, or send fewer large requests at once',
    },
    parsing: { total: 4, ownerMax: 1, unit: 'turns to parse a large body' },
    handlers: { total: limits['database.max_open_conns'], unit: 'slots for requests that use the database' },
    deletions: { total: 4, unit: 'slots for deletions and cancellations' },
    tree_writes: { total: TREE_WRITERS_MAX, unit: 'concurrent tree changes' },
    long_polls: {
      total: limits.longPollsMax,
      unit: 'open long polls and event streams',
      remedy: 'retry later, close a stream or omit the wait parameter',
    },
    // Each stream of an owner queries the database for the same events.
    event_streams: { total: limits.longPollsMax, ownerMax: 64, unit: 'open event streams', remedy: 'close a stream' },
    upload_parts: {
      total: 16,
      ownerMax: 4,
      unit: 'parts being uploaded',
      remedy: 'retry after one of your parts is stored',
    },
    inline_trees: { total: limits.inlineTreesMax, unit: 'cached trees' },
    // A slow endpoint holds its slot for the whole request timeout, so an owner gets only a quarter.
    webhooks: {
      total: limits.notificationLimits.concurrency,
      ownerMax: Math.ceil(limits.notificationLimits.concurrency / 4),
      unit: 'webhook requests',
    },
  }) satisfies Record<string, ResourceOptions>;

type ResourceName = keyof ReturnType<typeof resourceTable>;
export type Resources = Readonly<Record<ResourceName, SharedResource>>;

export function createResources(limits: AdmissionLimits, onRejected: (name: string) => void): Resources {
  const entries = Object.entries(resourceTable(limits)).map(([name, options]) => [
    name,
    new SharedResource({ ...options, onRejected: () => onRejected(name) }),
  ]);
  return Object.fromEntries(entries);
}

/** Returns whether a request deletes or cancels something. Such requests have their own slots and their own rate limit. */
export const isDeletion = ({ method, routeOptions }: FastifyRequest): boolean =>
  method === 'DELETE' || routeOptions.config.scope === 'cancel';

/**
 * Returns a function whose result resolves once no connection is waiting to be accepted.
 *
 * Node.js accepts one connection in each iteration of the event loop. If one owner's work made every iteration long, a new client
 * would wait one iteration for each connection ahead of it. Delaying new work keeps the iterations short until the queue of
 * connections is empty.
 */
function watchAccepts(server: Server): () => Promise<void> | undefined {
  let accepting: Promise<void> | undefined;
  let accepted = 0;
  const untilQuiet = async (): Promise<void> => {
    for (let turns = 0; turns <= Math.min(accepted, ACCEPTS_MAX); turns++) await nextTurn();
    accepting = undefined;
    accepted = 0;
  };
  server.on('connection', () => {
    accepted += 1;
    accepting ??= untilQuiet();
  });
  return () => accepting;
}

/** The state of one gateway from which each `RequestAdmission` takes its grants. */
interface AdmissionContext {
  readonly resources: Resources;
  readonly quotas: Quotas;
  readonly waitMs: number;
  readonly untilAccepted: () => Promise<void> | undefined;
}

/** The grants of one request. Every method that takes a resource can fail with `rate_limited`. */
export class RequestAdmission {
  readonly #context: AdmissionContext;
  readonly #client: string;
  readonly #owner: string;
  #memory: Grant;
  readonly #held: Grant[];
  #slot: Grant | undefined;
  #quota: { readonly account: QuotaAccount; tasks: number; bytes: number; isStored: boolean } | undefined;
  #reservedBytes = 0;
  #peakBytes = 0;
  #isAnswered = false;
  #isClosed = false;

  constructor(context: AdmissionContext, client: string, owner: string) {
    this.#context = context;
    this.#owner = owner;
    this.#client = client;
    this.#memory = context.resources.memory.acquire(client, 0);
    this.#held = [this.#memory];
  }

  /** Whether the request holds a unit of a resource, besides its memory. A deletion or a rejected request does not. */
  get isCounted(): boolean {
    return this.#held.length > 1;
  }

  /** Takes one unit of a resource until the request ends. */
  hold(name: ResourceName): void {
    this.#held.push(this.#context.resources[name].acquire(this.#client));
  }

  /** Reserves memory until the request ends. Throws `body_too_large` if even an idle gateway would reject the request. */
  reserve(bytes: number): void {
    const { shareMax } = this.#context.resources.memory;
    if (this.#reservedBytes + bytes > shareMax) {
      const message = `this request needs more than the ${formatBytes(shareMax)} of memory that a gateway gives one client`;
      throw new ZkraftError('body_too_large', message, { remedy: 'send the data in smaller requests' });
    }
    this.#memory.grow(bytes);
    this.#reservedBytes += bytes;
  }

  /** Reserves memory for steps that run one after another, of which only the largest counts. */
  readonly reservePeak = (bytes: number): void => {
    if (bytes <= this.#peakBytes) return;
    this.reserve(bytes - this.#peakBytes);
    this.#peakBytes = bytes;
  };

  /** Reserves memory for a response of this size, unless it is small. */
  reserveResponse(bytes: number): void {
    if (bytes > SMALL_BYTES) this.reserve(2 * bytes);
  }

  /** Returns the memory and the reserved quotas of a request that has stored its input, and no longer refers to it. */
  releaseInput(): void {
    this.#releaseQuota();
    this.#memory.release();
    this.#memory = this.#context.resources.memory.acquire(this.#client, 0);
    this.#held[0] = this.#memory;
    this.#reservedBytes = 0;
    this.#peakBytes = 0;
  }

  /**
   * Reserves part of the owner's quotas until the response is ready, and fails as `QuotaAccount.#reserve` does. The amount
   * is then returned, unless the handler has called `keepQuota`.
   */
  async reserveQuota(tasks: number, bytes: number): Promise<void> {
    const reserve = await this.prepareQuota(tasks, bytes);
    reserve(tasks);
  }

  /** Runs the queries of `reserveQuota`, and returns a function that makes the reservation without using the database. */
  async prepareQuota(expectedTasks: number, bytes: number): Promise<(tasks: number) => void> {
    this.#quota ??= { account: this.#context.quotas.memo(this.#owner), tasks: 0, bytes: 0, isStored: false };
    const quota = this.#quota;
    const reserve = await quota.account.prepare(expectedTasks, bytes);
    return (tasks) => {
      reserve(tasks);
      quota.tasks += tasks;
      quota.bytes += bytes;
    };
  }

  /** Records that the request has stored what it reserved of the quotas. */
  keepQuota(): void {
    if (this.#quota) this.#quota.isStored = true;
  }

  /** Waits for the slot in which the handler runs. The request keeps it until it responds or calls `leaveSlot`. */
  async enterSlot(name: 'handlers' | 'deletions' = 'handlers'): Promise<void> {
    this.#slot ??= await this.#wait(name);
  }

  /** Gives up the handler's slot. Call this method before waiting for the client, for a task or for another slot. */
  leaveSlot(): void {
    this.#slot?.release();
    this.#slot = undefined;
  }

  /** Runs `work` in a slot of its own, in place of the handler's slot. Calls with the same `key` run in order. */
  async inSlot<T>(name: ResourceName, work: () => Promise<T>, key?: string): Promise<T> {
    this.leaveSlot();
    const slot = await this.#wait(name, key);
    try {
      return await work();
    } finally {
      slot.release();
    }
  }

  /** Runs synchronous parsing in the client's turn, so that one client cannot keep the event loop busy. */
  async parse<T>(work: () => T): Promise<T> {
    const turn = await this.#wait('parsing');
    const startMs = performance.now();
    try {
      return work();
    } finally {
      const elapsedMs = performance.now() - startMs;
      if (elapsedMs > LONG_PARSE_MS) setTimeout(turn.release, elapsedMs);
      else setImmediate(turn.release);
    }
  }

  /** Reserves memory for a download, and reads each chunk in a slot, so that a slow client holds no slot. */
  download<T>(chunks: AsyncIterable<T>): AsyncIterable<T> {
    this.reserve(DOWNLOAD_BYTES);
    const iterator = chunks[Symbol.asyncIterator]();
    return {
      [Symbol.asyncIterator]: () => ({
        next: () => this.inSlot('handlers', () => iterator.next()),
        return: async () => (await iterator.return?.()) ?? { done: true, value: undefined },
      }),
    };
  }

  /**
   * Records that the response is ready, or that it has been sent or abandoned. The request ends after both, in either
   * order: a handler continues to use memory after its client has disconnected.
   */
  settle(event: 'answered' | 'closed'): void {
    if (event === 'closed') this.#isClosed = true;
    else {
      this.#isAnswered = true;
      this.#releaseQuota();
      this.leaveSlot();
    }
    const hasEnded = this.#isAnswered && this.#isClosed;
    if (!hasEnded) return;
    const grants = this.#held.splice(0);
    for (const grant of grants) grant.release();
  }

  #releaseQuota(): void {
    this.#quota?.account.release(this.#quota.tasks, this.#quota.bytes, this.#quota.isStored);
    this.#quota = undefined;
  }

  async #wait(name: ResourceName, key?: string): Promise<Grant> {
    const { resources, waitMs, untilAccepted } = this.#context;
    const grant = await resources[name].wait(this.#client, waitMs, key);
    await untilAccepted();
    return grant;
  }
}

/** The requests of each connection whose responses have not been sent. */
const bySocket = new WeakMap<Socket, Set<RequestAdmission>>();

/** Returns whether a connection carries a request that counts against its client's share of the requests in progress. */
export const isConnectionInUse = (socket: Socket): boolean =>
  [...(bySocket.get(socket) ?? [])].some(({ isCounted }) => isCounted);

/**
 * Applies admission to every route of `api`. Call this function after `addAccessControl`, which identifies the client.
 *
 * Fastify runs the steps in this order: `onRequest`, `readJson`, the route's schema, `preHandler`, the route's handler
 * and `onSend`.
 */
export function addAdmission(api: HttpServer, resources: Resources, quotas: Quotas, waitMs: number): void {
  const context = { resources, quotas, waitMs, untilAccepted: watchAccepts(api.server) };
  /** A response that waits behind a pipelined one is not closed with its socket, so the socket is watched too. */
  const requestsOf = (socket: Socket): Set<RequestAdmission> => {
    const known = bySocket.get(socket);
    if (known) return known;
    const open = new Set<RequestAdmission>();
    bySocket.set(socket, open);
    socket.once('close', () => {
      for (const admission of open) admission.settle('closed');
    });
    return open;
  };

  api.decorateRequest('admission');
  api.addHook('onRoute', (route) => {
    if (route.config?.addsToLogs) route.preHandler = [route.preHandler ?? [], reserveAuditRow].flat();
  });
  api.addHook('onRequest', async (request, reply) => {
    const admission = new RequestAdmission(context, request.client, request.owner);
    request.admission = admission;
    const { socket } = request.raw;
    const open = requestsOf(socket);
    open.add(admission);
    reply.raw.once('close', () => {
      open.delete(admission);
      admission.settle('closed');
    });
    if (socket.destroyed) admission.settle('closed');
    if (!isDeletion(request)) admission.hold('requests');
  });
  api.removeContentTypeParser('application/json');
  api.addContentTypeParser('application/json', readJson);
  api.addHook('preHandler', async (request) => {
    await request.admission.enterSlot(isDeletion(request) ? 'deletions' : 'handlers');
    if (canUndoLaterChanges(request)) await requireWaitingClient(request);
  });
  api.addHook('onSend', async ({ admission, method }, _reply, payload) => {
    // A request that access control rejected holds nothing.
    if (admission === undefined) return;
    // Only a read can still be rejected without an effect. A submission that waits reserves its own response.
    const bytes = typeof payload === 'string' || payload instanceof Uint8Array ? payload.length : 0;
    if (method === 'GET') admission.reserveResponse(bytes);
    admission.settle('answered');
  });
}

/** Returns whether a request could do harm if it ran late. A request about tasks affects only those that it names or creates. */
const canUndoLaterChanges = ({ method, routeOptions: { config } }: FastifyRequest): boolean =>
  method !== 'GET' && method !== 'HEAD' && config.scope !== 'submit' && config.scope !== 'cancel';

/**
 * Rejects with `cancelled` if the client has closed the connection. A gateway that was frozen finds such requests in
 * its sockets, and their clients may have repeated them elsewhere and made further changes since.
 */
async function requireWaitingClient({ raw: { socket } }: FastifyRequest): Promise<void> {
  // Node.js reads the end of a connection only in the iteration of the event loop after the one that read the request.
  await nextTurn();
  await nextTurn();
  if (!socket.destroyed && !socket.writableEnded) return;
  throw new ZkraftError('cancelled', 'the client closed the connection before the request was executed');
}

async function reserveAuditRow({ admission }: FastifyRequest): Promise<void> {
  await admission.reserveQuota(0, AUDIT_BYTES);
  // If the request fails after all, the next measurement corrects the estimate, and one precedes every rejection.
  admission.keepQuota();
}

/** Yields the chunks of a request's body. Throws `invalid_request` if the connection closes before the body is complete. */
export async function* bodyOf({ raw }: FastifyRequest): AsyncGenerator<Buffer> {
  try {
    // Keep the connection open if the caller fails, so that the client receives the error response.
    yield* raw.iterator({ destroyOnReturn: false });
  } catch {
    throw new ZkraftError('invalid_request', 'the connection closed before the request was complete', {
      remedy: 'send it again',
    });
  }
}

async function readJson(request: FastifyRequest): Promise<unknown> {
  const { admission, headers } = request;
  const { bodyLimit, config } = request.routeOptions;
  if (Number(headers['content-length']) > bodyLimit) throw bodyTooLarge(bodyLimit, config.listLimit);
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of bodyOf(request)) {
    bytes += chunk.length;
    if (bytes > bodyLimit) throw bodyTooLarge(bodyLimit, config.listLimit);
    admission.reserve(JSON_COPIES * chunk.length + CHUNK_OVERHEAD_BYTES);
    chunks.push(chunk);
  }
  const parse = () =>
    parseJsonRequest(request, Buffer.concat(chunks), (values) => admission.reserve(JSON_VALUE_BYTES * values));
  return bytes > SMALL_BYTES ? await admission.parse(parse) : parse();
}
