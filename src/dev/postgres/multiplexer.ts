/**
 * Shares the single session of PGlite between the clients of a socket.
 *
 * Clients take turns, in order of arrival. A turn lasts until the client has no transaction and no advisory lock. Each
 * client has its own settings, prepared statements and notification channels. The messages are those of the PostgreSQL
 * manual, chapter "Frontend/Backend Protocol".
 */
import type { Socket } from 'node:net';
import { clearTimeout, setTimeout } from 'node:timers';
import type { PGlite } from '@electric-sql/pglite';

const PROTOCOL_MAJOR = 3;
/** The codes of SSLRequest and GSSENCRequest. */
const ENCRYPTION_REQUESTS = [80_877_103, 80_877_104];
/** Limit on the messages of one request, and on the output that a client has not read when a notification arrives. */
const BUFFER_BYTES_MAX = 256 * 2 ** 20;

/** ReadyForQuery outside a transaction. */
const IDLE = message('Z', 'I');

/** Matches SQL that may change the state of a session. Reading that state is too slow to do after every transaction. */
const CHANGES_SESSION =
  /(^|;)\s*(SET(?! LOCAL| TRANSACTION)|RESET|DISCARD|(UN)?LISTEN)\b|set_config|advisory_(un)?lock/i;
const LISTEN = /(?:^|;)\s*(UN)?LISTEN\s+(\w+|\*)/gi;
const RESET_SESSION =
  'RESET SESSION AUTHORIZATION; RESET ALL; CLOSE ALL; DISCARD TEMP; SELECT pg_advisory_unlock_all()';
const READ_SESSION = `
SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory') AS has_lock,
  coalesce('SELECT ' || string_agg(format('set_config(%L, %L, false)', name, setting), ', '), '') AS settings
FROM pg_settings
WHERE source = 'session' AND setting IS DISTINCT FROM reset_val AND name !~ '^transaction_(isolation|read_only|deferrable)$'`;
const READ_PARAMETERS = `
SELECT name, current_setting(name) AS value, pg_backend_pid() AS pid
FROM unnest('{server_version,server_encoding,client_encoding,standard_conforming_strings}'::text[]) AS name`;

class Session {
  /** The client's prepared statements by name, each with its name in PGlite. */
  readonly statements = new Map<string, { readonly name: string; readonly changesSession: boolean }>();
  readonly channels = new Set<string>();
  /** A statement that restores the client's settings. */
  settings = '';
  hasLock = false;
  /** Whether `settings` and `hasLock` must be read again when the transaction ends. */
  mayHaveChanged = false;
  /** Defined during the client's turn. */
  endTurn: (() => void) | undefined;
}

export class Multiplexer {
  readonly #pglite: PGlite;
  readonly #greeting: Buffer;
  readonly #idleMsMax: number;
  readonly #sessions = new Map<Socket, Session>();
  /** The session whose settings are in effect. */
  #current: Session | undefined;
  #lastTurn: Promise<void> = Promise.resolve();
  #statementCount = 0;

  /** A client that is silent for `idleMsMax` during its turn is disconnected. */
  static async create(pglite: PGlite, idleMsMax: number): Promise<Multiplexer> {
    const { rows } = await pglite.query<{ name: string; value: string; pid: number }>(READ_PARAMETERS);
    const greeting = Buffer.concat([
      message('R', int32(0)),
      ...rows.map(({ name, value }) => message('S', `${name}\0${value}\0`)),
      // With any other process ID, the store would assume that it is behind a pooler.
      message('K', int32(rows[0]?.pid ?? 0), int32(0)),
      IDLE,
    ]);
    return new Multiplexer(pglite, greeting, idleMsMax);
  }

  private constructor(pglite: PGlite, greeting: Buffer, idleMsMax: number) {
    this.#pglite = pglite;
    this.#greeting = greeting;
    this.#idleMsMax = idleMsMax;
  }

  /** Serves a client until it disconnects, and then rolls back its transaction. Rejects only if PGlite has failed. */
  async serve(socket: Socket): Promise<void> {
    const session = new Session();
    let idleTimer: NodeJS.Timeout | undefined;
    // An error also closes the socket, which ends the loop below.
    socket.on('error', () => {});
    this.#sessions.set(socket, session);
    for await (const request of readRequests(socket, this.#greeting)) {
      clearTimeout(idleTimer);
      if (session.endTurn === undefined) await this.#startTurn(session);
      if (!socket.writable) break;
      socket.write(await this.#execute(session, request));
      if (session.endTurn !== undefined) idleTimer = setTimeout(() => socket.destroy(), this.#idleMsMax);
      if (socket.writableNeedDrain) await nextEvent(socket, 'drain');
    }
    clearTimeout(idleTimer);
    socket.destroy();
    this.#sessions.delete(socket);
    if (session.endTurn === undefined) await this.#startTurn(session);
    // A Sync alone would commit an unfinished request. After an error, PostgreSQL ignores everything before a Sync.
    const rollBack = [query('ROLLBACK'), message('S'), query('ROLLBACK')];
    const close = [...session.statements.values()].map(({ name }) => message('C', `S${name}\0`));
    await this.#send([...rollBack, ...close, message('S')]);
    session.endTurn?.();
  }

  /** Runs `work`, which uses PGlite directly, in a turn of its own and with the default settings. */
  async inTurn<T>(work: () => Promise<T>): Promise<T> {
    const session = new Session();
    await this.#startTurn(session);
    return await work().finally(session.endTurn);
  }

  disconnectAll(): void {
    for (const socket of this.#sessions.keys()) socket.destroy();
  }

  async #startTurn(session: Session): Promise<void> {
    const previous = this.#lastTurn;
    this.#lastTurn = new Promise((resolve) => {
      session.endTurn = () => {
        session.endTurn = undefined;
        resolve();
      };
    });
    await previous;
    if (this.#current !== session) await this.#send([query(RESET_SESSION), query(session.settings)]);
    this.#current = session;
  }

  /** Returns the response to a request, and ends the turn if the client no longer needs it. */
  async #execute(session: Session, request: readonly Buffer[]): Promise<Buffer> {
    const replies = await this.#send(request.map((each) => this.#translate(session, each)));
    if (replies.at(-1)?.equals(IDLE)) {
      if (session.mayHaveChanged) await this.#save(session);
      if (!session.hasLock) session.endTurn?.();
    }
    return Buffer.concat(replies);
  }

  async #save(session: Session): Promise<void> {
    // An UNLISTEN must not affect the other clients.
    const channels = new Set([...this.#sessions.values()].flatMap((each) => [...each.channels]));
    const listen = [...channels].map((channel) => `LISTEN "${channel}";`).join('');
    const results = await this.#pglite.exec(listen + READ_SESSION);
    const state = results.at(-1)?.rows[0] as { settings: string; has_lock: boolean };
    session.settings = state.settings;
    session.hasLock = state.has_lock;
    session.mayHaveChanged = false;
  }

  /** Notes what a client's message does to its session, and gives a prepared statement a name that is unique. */
  #translate(session: Session, original: Buffer): Buffer {
    const type = typeOf(original);
    const secondField = original.indexOf(0, 5) + 1;
    const sql = type === 'Q' ? stringAt(original, 5) : type === 'P' ? stringAt(original, secondField) : '';
    const changesSession = CHANGES_SESSION.test(sql);
    for (const [, isUnlisten, channel = ''] of changesSession ? sql.matchAll(LISTEN) : []) {
      if (channel === '*') session.channels.clear();
      else session.channels[isUnlisten ? 'delete' : 'add'](channel.toLowerCase());
    }
    session.mayHaveChanged ||= changesSession;

    // Describe and Close refer to either a statement (S) or a portal.
    const afterKind = original.toString('latin1', 5, 6) === 'S' ? 6 : undefined;
    const at = { P: 5, B: secondField, D: afterKind, C: afterKind }[type];
    if (at === undefined || original[at] === 0) return original;
    const ownName = stringAt(original, at);
    let statement = session.statements.get(ownName);
    if (statement === undefined) {
      statement = { name: `s${this.#statementCount}`, changesSession };
      this.#statementCount += 1;
    }
    if (type === 'P') session.statements.set(ownName, statement);
    if (type === 'C') session.statements.delete(ownName);
    session.mayHaveChanged ||= statement.changesSession;
    return message(type, original.subarray(5, at), statement.name, original.subarray(original.indexOf(0, at)));
  }

  /** Sends messages to PGlite, delivers its notifications to their listeners, and returns its other replies. */
  async #send(messages: readonly Buffer[]): Promise<Buffer[]> {
    const chunks: Buffer[] = [];
    await this.#pglite.execProtocolRawStream(Buffer.concat(messages), {
      onRawData: (chunk) => chunks.push(Buffer.from(chunk)),
    });
    const replies: Buffer[] = [];
    const notifications: Buffer[] = [];
    for (let output = Buffer.concat(chunks); output.length > 0; ) {
      const reply = output.subarray(0, 1 + output.readInt32BE(1));
      output = output.subarray(reply.length);
      if (typeOf(reply) === 'A') notifications.push(reply);
      else replies.push(reply);
    }
    this.#notify(notifications);
    return replies;
  }

  /** Gives each listener its notifications in one write, as a server does, so that the listener can coalesce them. */
  #notify(notifications: readonly Buffer[]): void {
    for (const [socket, { channels }] of this.#sessions) {
      const subscribed = notifications.filter((notification) => channels.has(stringAt(notification, 9)));
      if (subscribed.length === 0) continue;
      if (socket.writableLength > BUFFER_BYTES_MAX) socket.destroy();
      else socket.write(Buffer.concat(subscribed));
    }
  }
}

/**
 * Answers the start-up messages, and yields each complete request: the messages up to a Query, Sync or Flush. Ends when
 * the client disconnects or violates the protocol.
 */
async function* readRequests(socket: Socket, greeting: Buffer): AsyncGenerator<Buffer[]> {
  for (;;) {
    const startup = await readMessage(socket, 0, BUFFER_BYTES_MAX);
    const code = startup !== undefined && startup.length >= 8 ? startup.readInt32BE(4) : 0;
    if (code >> 16 === PROTOCOL_MAJOR) break;
    if (!ENCRYPTION_REQUESTS.includes(code)) return;
    socket.write('N');
  }
  socket.write(greeting);
  for (let request: Buffer[] = [], bytes = 0; ; ) {
    const next = await readMessage(socket, 1, BUFFER_BYTES_MAX - bytes);
    if (next === undefined || !'PBDECQSH'.includes(typeOf(next))) return;
    request.push(next);
    bytes += next.length;
    if (!'QSH'.includes(typeOf(next))) continue;
    yield request;
    request = [];
    bytes = 0;
  }
}

/** Reads a message whose length field is at `offset`. Returns undefined if the socket closes or the length is invalid. */
async function readMessage(socket: Socket, offset: number, bytesMax: number): Promise<Buffer | undefined> {
  const header = await read(socket, offset + 4);
  const length = header?.readInt32BE(offset) ?? 0;
  if (header === undefined || length < 4 || length > bytesMax) return undefined;
  const body = await read(socket, length - 4);
  return body && Buffer.concat([header, body]);
}

async function read(socket: Socket, length: number): Promise<Buffer | undefined> {
  const chunks: Buffer[] = [];
  for (let missing = length; missing > 0; ) {
    if (socket.destroyed) return undefined;
    const chunk: Buffer | null = socket.read(Math.min(missing, socket.readableLength));
    if (chunk === null) await nextEvent(socket, 'readable');
    else chunks.push(chunk);
    missing -= chunk?.length ?? 0;
  }
  return Buffer.concat(chunks);
}

/** Waits until the socket emits `event` or closes. */
function nextEvent(socket: Socket, event: 'readable' | 'drain'): Promise<void> {
  return new Promise((resolve) => {
    const done = (): void => {
      socket.off(event, done).off('close', done);
      resolve();
    };
    socket.on(event, done).on('close', done);
  });
}

const query = (sql: string): Buffer => message('Q', `${sql}\0`);
const typeOf = (bytes: Buffer): string => bytes.toString('latin1', 0, 1);
const stringAt = (bytes: Buffer, at: number): string => bytes.toString('utf8', at, bytes.indexOf(0, at));

function int32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeInt32BE(value);
  return bytes;
}

function message(type: string, ...fields: (Buffer | string)[]): Buffer {
  const body = fields.map((field) => (typeof field === 'string' ? Buffer.from(field) : field));
  return Buffer.concat([Buffer.from(type), int32(body.reduce((sum, { length }) => sum + length, 4)), ...body]);
}
