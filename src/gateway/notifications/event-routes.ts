/**
 * GET /api/v1/events: the owner's events as Server-Sent Events (HTML Standard, section 9.2).
 *
 * Each stream reads the database from its own position, and reads the next page only when the client has accepted the
 * previous one. A slow client therefore occupies one page of memory and misses nothing.
 */

import { PassThrough } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import type { FastifyRequest } from 'fastify';
import { apiErrorResponses } from '../../api/common.ts';
import * as schemas from '../../api/events.ts';
import type { HttpServer } from '../../common/http/index.ts';
import { ZkraftError } from '../../common/index.ts';
import type { Settings } from '../../config/index.ts';
import { type EventStore, mayHaveMore, type OwnerEvent } from '../../store/index.ts';
import type { Authenticator } from '../authentication.ts';
import { Wakeup } from '../wakeup.ts';

/** With `READ_INTERVAL_MS`, a stream that skips all events still passes 12,000 a second. */
const PAGE_EVENTS = 1_200;
/** Minimum interval between two reads of a stream. The interval limits the database load of a client's streams. */
const READ_INTERVAL_MS = 100;
/** The interval while a stream sends a backlog, which its client must keep reading. Metadata makes the pages short. */
const BACKLOG_INTERVAL_MS = 20;
const HEARTBEAT_MS = 10_000;

const schema = {
  operationId: 'streamEvents',
  tags: ['notifications'],
  summary: 'Stream the events of your finished tasks and batches',
  description:
    'Sends Server-Sent Events. The name of each event is its type, and its data is JSON: {id, type, timestamp, data: {task_id, status, ' +
    'circuit_id, batch_id?, position?, code?, metadata?}}. An event named heartbeat opens the stream and follows at least every 10 seconds; its ID is ' +
    'the current position. To resume on any gateway without a gap, send the last ID that you received. Without an ID, the stream starts ' +
    'with the next event.',
  headers: schemas.streamHeaders,
  querystring: schemas.streamQuery,
  response: {
    200: schemas.streamResponse,
    ...apiErrorResponses('events_expired'),
  },
};

export interface EventRouteOptions extends Pick<Settings, 'server.write_timeout'> {
  readonly events: EventStore;
  readonly authenticator: Authenticator;
}

export function addEventRoutes(api: HttpServer, options: EventRouteOptions): void {
  const { events, authenticator } = options;
  // The server closes a connection on which it has written nothing for the write timeout.
  const heartbeatMs = Math.min(HEARTBEAT_MS, options['server.write_timeout'] / 3);

  /** Yields the text of a stream. Ends if the API key becomes invalid or the position disappears from the database. */
  async function* messages(request: FastifyRequest, start: string, types: readonly string[], wakeup: Wakeup) {
    let position = start;
    let heartbeatAtMs = 0;
    while (!wakeup.signal.aborted) {
      if (performance.now() >= heartbeatAtMs) {
        // The position also passes events that `types` excludes, so the client's ID does not expire.
        yield `retry: 1000\n${message('heartbeat', position, {})}`;
        heartbeatAtMs = performance.now() + heartbeatMs;
      }
      let page: OwnerEvent[] = [];
      try {
        const read = await request.admission.inSlot('handlers', () =>
          events.read(request.owner, position, PAGE_EVENTS),
        );
        const hasKey = request.authentication === 'keys';
        if (hasKey && (await authenticator.authenticate(request.headers.authorization, () => {})) === undefined) return;
        page = read;
      } catch (thrown) {
        // Stay connected during a database outage. After another error, the client reconnects and receives that error.
        if (!ZkraftError.from(thrown).retryable) return;
      }
      position = page.at(-1)?.id ?? position;
      const wanted = page.filter(({ type }) => types.includes(type));
      if (wanted.length > 0) yield wanted.map((event) => message(event.type, event.id, event)).join('');
      const isBehind = mayHaveMore(page, PAGE_EVENTS);
      if (isBehind) wakeup.wake();
      const intervalMs = isBehind && wanted.length > 0 ? BACKLOG_INTERVAL_MS : READ_INTERVAL_MS;
      await wakeup.wait(intervalMs, heartbeatAtMs - performance.now());
    }
  }

  api.get('/events', { config: { scope: 'read' }, schema, exposeHeadRoute: false }, async (request, reply) => {
    const { owner, query, headers } = request;
    request.admission.hold('event_streams');
    request.admission.hold('long_polls');
    const cleanups: (() => void)[] = [];
    try {
      const resumed = headers['last-event-id'] ?? query.after;
      if (resumed !== undefined) await events.read(owner, resumed, 0);
      const start = resumed ?? (await events.head(owner));

      const stop = new AbortController();
      const onStop = (): void => stop.abort();
      const { socket } = request.raw;
      socket.setMaxListeners(0).once('close', onStop);
      api.closing.addEventListener('abort', onStop);
      if (socket.destroyed || api.closing.aborted) onStop();
      const wakeup = new Wakeup(stop.signal);
      const body = new PassThrough();
      cleanups.push(() => api.closing.removeEventListener('abort', onStop));
      cleanups.push(events.watch(owner, wakeup.wake));
      // A response that waits behind a pipelined one is not closed with its socket.
      socket.once('close', () => body.destroy());
      if (socket.destroyed) body.destroy();
      // X-Accel-Buffering stops nginx from buffering the response.
      reply
        .headers({ 'content-type': 'text/event-stream', 'x-accel-buffering': 'no', connection: 'close' })
        .send(body as never);
      // The pipeline fails only if the client disconnects.
      await pipeline(messages(request, start, query.types?.split(',') ?? schemas.EVENT_TYPES, wakeup), body).catch(
        () => {},
      );
      return reply;
    } finally {
      for (const cleanup of cleanups) cleanup();
    }
  });
}

const message = (name: string, id: string, data: object): string =>
  `event: ${name}\nid: ${id}\ndata: ${JSON.stringify(data)}\n\n`;
