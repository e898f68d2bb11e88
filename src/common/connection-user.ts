/**
 * Tells whether a loopback TCP connection comes from this process's user or from root.
 *
 * Linux lists every TCP socket of the network namespace in /proc/net/tcp and /proc/net/tcp6, with the user who created it.
 * A loopback connection has a row for each end, and the client's row names the user. Other systems have no such table, so
 * no connection passes there.
 */
import { once } from 'node:events';
import { open } from 'node:fs/promises';
import { type AddressInfo, connect, createServer, isIPv4, type Socket } from 'node:net';
import { isLoopback, unmapAddress } from './network.ts';

/** The addresses of a connection, as its server sees them. */
type Endpoints = Readonly<Pick<Socket, 'localAddress' | 'localPort' | 'remoteAddress' | 'remotePort'>>;

type Table = 'tcp' | 'tcp6';
/** The user of each open socket, by its endpoints as the table writes them. */
type Users = ReadonlyMap<string, number>;

/** Matches a row in the state 01, established. Captures its local and remote endpoints, its user and its inode. */
const ESTABLISHED_ROW = /: (\S+ \S+) 01 \S+ \S+ \S+ +(\d+) +\S+ (\d+)/g;
/** The kernel writes a table in pages, and can skip a row if another socket closes between two of them. */
const READINGS_MAX = 2;
/** A read returns the whole rows that fit a page. A page has 4 to 64 KiB, and a row less than 256 bytes. */
const FULL_PAGE_BYTES_MIN = 4_096 - 256;
const READ_BYTES = 65_536;

/** Looks up the users of connections. `read` returns the text of a table. */
export class SocketTables {
  readonly #read: Readonly<Record<Table, () => Promise<Users>>>;

  constructor(read: (table: Table) => Promise<string>) {
    const reader = (table: Table) => sharedReader(() => read(table).then(usersIn, () => new Map()));
    this.#read = { tcp: reader('tcp'), tcp6: reader('tcp6') };
  }

  /** Resolves to the ID of the user who has the client's end of a connection open, or undefined if that is unknown. */
  async userOf({ localAddress = '', localPort = 0, remoteAddress = '', remotePort = 0 }: Endpoints) {
    const [client, server] = [unmapAddress(remoteAddress), unmapAddress(localAddress)];
    if (!isLoopback(client) || !isLoopback(server)) return undefined;
    // Some clients, such as Java's, reach an IPv4 address through an IPv6 socket.
    const tables: Table[] = isIPv4(client) ? ['tcp', 'tcp6'] : ['tcp6'];
    for (let reading = 0; reading < READINGS_MAX; reading++) {
      for (const table of tables) {
        const endpoints = `${endpointIn(table, client, remotePort)} ${endpointIn(table, server, localPort)}`;
        const user = (await this.#read[table]()).get(endpoints);
        if (user !== undefined) return user;
      }
    }
    return undefined;
  }
}

function usersIn(table: string): Users {
  const users = new Map<string, number>();
  for (const [, endpoints = '', user, inode] of table.matchAll(ESTABLISHED_ROW)) {
    // A socket that its program has closed has no inode, and is listed as root's.
    if (inode !== '0') users.set(endpoints, Number(user));
  }
  return users;
}

/**
 * Runs one `read` at a time, because a reading takes longer the more sockets the machine has. All calls that arrive during
 * a reading share the next one: the current one may have passed the rows of their connections.
 */
function sharedReader(read: () => Promise<Users>): () => Promise<Users> {
  let current: Promise<unknown> = Promise.resolve();
  let next: Promise<Users> | undefined;
  return () => {
    next ??= current.then(() => {
      next = undefined;
      return read();
    });
    current = next.then(() => {});
    return next;
  };
}

/** Formats a loopback address and a port as the kernel does: the address as 32-bit words in the machine's byte order. */
function endpointIn(table: Table, address: string, port: number): string {
  const prefix = table === 'tcp' ? [] : new Array<number>(10).fill(0);
  const mapping = table === 'tcp' ? [] : [0xff, 0xff];
  const rest = isIPv4(address) ? [...mapping, ...address.split('.').map(Number)] : [0, 0, 0, 0, 0, 1];
  const words = new Uint32Array(Uint8Array.from([...prefix, ...rest]).buffer);
  const hex = (value: number, digits: number): string => value.toString(16).toUpperCase().padStart(digits, '0');
  return `${Array.from(words, (word) => hex(word, 8)).join('')}:${hex(port, 4)}`;
}

/**
 * Reads a table up to its first short page. A read beyond that walks the whole table again, and repeats as many rows as it
 * has gained since. While connections keep arriving, reading to the end of the file would therefore take seconds.
 */
async function readTable(table: Table): Promise<string> {
  const file = await open(`/proc/net/${table}`);
  try {
    const buffer = Buffer.alloc(READ_BYTES);
    for (let text = ''; ; ) {
      const { bytesRead } = await file.read(buffer, 0, buffer.length, null);
      text += buffer.toString('latin1', 0, bytesRead);
      if (bytesRead < FULL_PAGE_BYTES_MIN) return text;
    }
  } finally {
    await file.close();
  }
}

const tables = new SocketTables(readTable);
const verdicts = new WeakMap<Endpoints, Promise<boolean>>();

/** Resolves to whether an accepted connection comes from this process's user or from root. Looks up each socket once. */
export function isOwnUser(socket: Endpoints): Promise<boolean> {
  let verdict = verdicts.get(socket);
  verdict ??= tables.userOf(socket).then((user) => user !== undefined && [0, process.geteuid?.()].includes(user));
  verdicts.set(socket, verdict);
  return verdict;
}

/** Resolves to whether `isOwnUser` works on this system, which it tests with a connection to this process. */
export async function canTellUsers(): Promise<boolean> {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  const client = connect(port, '127.0.0.1');
  try {
    await once(client, 'connect');
    const address = '127.0.0.1';
    return await isOwnUser({
      localAddress: address,
      localPort: port,
      remoteAddress: address,
      remotePort: client.localPort,
    });
  } finally {
    client.destroy();
    server.close();
  }
}
