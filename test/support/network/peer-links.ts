/**
 * TCP proxies that simulate network partitions. Each ordered pair of coordinators has a proxy on a separate loopback
 * address. Partitioning a link drops its connections and any data in transit. A proxy stops listening while its target
 * is down, so that peers get ECONNREFUSED as they would on a direct connection.
 */
import { connect, createServer, type Server, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

/** Returns the host name of node `to`. peer-names.mjs resolves the name to a different proxy for each calling node. */
export const peerHost = (to: number): string => `coordinator-${to}.scenario`;

class Link {
  readonly #server: Server;
  readonly #target: number;
  readonly #sockets = new Set<Socket>();
  #address = { host: '', port: 0 };
  #isPartitioned = false;
  #isClosed = false;
  #reopening: Promise<void> | undefined;
  connections = 0;

  constructor(target: number) {
    this.#target = target;
    this.#server = createServer((socket) => {
      if (this.#isPartitioned) return socket.destroy();
      this.connections += 1;
      const upstream = connect(target, '127.0.0.1');
      for (const endpoint of [socket, upstream]) {
        this.#sockets.add(endpoint);
        endpoint.on('error', () => {});
        endpoint.on('close', () => this.#sockets.delete(endpoint));
      }
      socket.on('close', () => upstream.destroy());
      // Stop listening before closing the client's socket, so that an immediate reconnect gets ECONNREFUSED.
      upstream.on('close', () => void this.#closeIfTargetDown().then(() => socket.destroy()));
      socket.pipe(upstream).pipe(socket);
    });
  }

  get isListening(): boolean {
    return this.#server.listening;
  }

  listen(host: string, port: number): Promise<void> {
    this.#address = { host, port };
    return this.#listen();
  }

  partition(): void {
    this.#isPartitioned = true;
    for (const socket of this.#sockets) socket.destroy();
  }

  heal(): void {
    this.#isPartitioned = false;
  }

  close(): void {
    this.#isClosed = true;
    this.partition();
    this.#server.close();
  }

  #listen(): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#server.once('error', reject);
      this.#server.listen(this.#address.port, this.#address.host, () => {
        this.#server.off('error', reject);
        resolve();
      });
    });
  }

  /** Closes the listener if the target is down, and resumes listening when the target is up again. */
  async #closeIfTargetDown(): Promise<void> {
    if (this.#isPartitioned || this.#isClosed || this.#reopening !== undefined || (await listens(this.#target))) return;
    if (this.#reopening !== undefined || !this.#server.listening) return;
    this.#server.close();
    this.#reopening = this.#reopen().finally(() => {
      this.#reopening = undefined;
    });
  }

  /** Listens again once the target is up. A failure to listen is retried, because nothing else would reopen the link. */
  async #reopen(): Promise<void> {
    while (!this.#isClosed && !this.#server.listening) {
      if ((await listens(this.#target)) && !this.#isClosed) {
        await this.#listen().catch((error: Error) =>
          process.emitWarning(`a peer link cannot listen: ${error.message}`),
        );
      }
      if (!this.#server.listening) await sleep(POLL_INTERVAL_MS);
    }
  }
}

const POLL_INTERVAL_MS = 25;
const CONNECT_TIMEOUT_MS = 1_000;

function listens(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(port, '127.0.0.1', () => {
      socket.destroy();
      resolve(true);
    });
    const fails = (): void => {
      socket.destroy();
      resolve(false);
    };
    socket.once('error', fails).setTimeout(CONNECT_TIMEOUT_MS, fails);
  });
}

export class PeerLinks {
  readonly #links = new Map<string, Link>();

  /** Starts the proxies. `ports` lists the Raft ports, starting with node 1. */
  static async open(ports: readonly number[]): Promise<PeerLinks> {
    const links = new PeerLinks();
    for (const [i] of ports.entries()) {
      for (const [j, port] of ports.entries()) {
        if (i === j) continue;
        const link = new Link(port);
        await link.listen(`127.1.${i + 1}.${j + 1}`, port);
        links.#links.set(`${i + 1}-${j + 1}`, link);
      }
    }
    return links;
  }

  /** The total number of connections forwarded. */
  get connections(): number {
    return [...this.#links.values()].reduce((sum, link) => sum + link.connections, 0);
  }

  get closed(): string[] {
    return [...this.#links].flatMap(([pair, link]) => (link.isListening ? [] : [pair]));
  }

  /** Partitions a node from all others, in both directions. */
  partition(node: number): void {
    for (const [pair, link] of this.#links) if (pair.split('-').includes(String(node))) link.partition();
  }

  heal(): void {
    for (const link of this.#links.values()) link.heal();
  }

  close(): void {
    for (const link of this.#links.values()) link.close();
  }
}
