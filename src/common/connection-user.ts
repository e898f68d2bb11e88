/**
 * Tells whether a loopback TCP connection comes from this process's user or from root.
 *
 * Linux lists every TCP socket of the network namespace in /proc/net/tcp and /proc/net/tcp6, with the user who created it.
 * A loopback connection has a row for each end, and the client's row names the user. Other systems have no such table, so
 * no connection passes there.
 */
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { type AddressInfo, connect, createServer, isIPv4, type Socket } from 'node:net';
import { isLoopback, unmapAddress } from './network.ts';

/** The addresses of a connection, as its server sees them. */
type Endpoints = Readonly<Pick<Socket, 'localAddress' | 'localPort' | 'remoteAddress' | 'remotePort'>>;

type Table = 'tcp' | 'tcp6';

const ESTABLISHED = '01';
/** The kernel writes a table in pages, and can skip a row if another socket closes between two of them. */
const READINGS_MAX = 2;

/** Looks up the users of connections. `read` returns the text of a table. */
export class SocketTables {
  readonly #read: Readonly<Record<Table, () => Promise<string>>>;

  constructor(read: (table: Table) => Promise<string>) {
    const reader = (table: Table) => sharedReader(() => read(table).catch(() => ''));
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
        const start = `: ${endpointIn(table, client, remotePort)} ${endpointIn(table, server, localPort)} ${ESTABLISHED} `;
        const text = await this.#read[table]();
        const at = text.indexOf(start);
        if (at === -1) continue;
        const [, , , user, , inode] = text.slice(at + start.length, text.indexOf('\n', at)).split(/ +/);
        // A socket that its program has closed has no inode, and is listed as root's.
        return Number(inode) > 0 ? Number(user) : undefined;
      }
    }
    return undefined;
  }
}

/**
 * Runs one `read` at a time, because a reading takes longer the more sockets the machine has. All calls that arrive during
 * a reading share the next one: the current one may have passed the rows of their connections.
 */
function sharedReader(read: () => Promise<string>): () => Promise<string> {
  let current: Promise<unknown> = Promise.resolve();
  let next: Promise<string> | undefined;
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

const tables = new SocketTables((table) => readFile(`/proc/net/${table}`, 'latin1'));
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
