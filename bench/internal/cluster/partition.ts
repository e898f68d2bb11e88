/**
 * A TCP proxy that can silently cut one process off from all others. Every cluster process connects through it (see
 * proxied-process.ts). As in a real partition, no connection is closed, and delayed data arrives after the partition heals.
 */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';

export class PartitionProxy {
  /** The name of the process that listens on each port. */
  readonly owners = new Map<number, string>();
  readonly #server = createServer({ noDelay: true }, (socket) => void this.#serve(socket));
  readonly #sockets = new Set<Socket>();
  #partition: { readonly name: string; readonly healed: Promise<void> } | undefined;

  /** Starts listening. Returns the Node arguments that make a cluster process use the proxy. */
  async listen(): Promise<string[]> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening');
    const { port } = this.#server.address() as AddressInfo;
    return ['--import', `${new URL('./proxied-process.js', import.meta.url)}?port=${port}`];
  }

  /** Holds back all traffic to and from a process. Returns a function that heals the partition. */
  isolate(name: string): () => void {
    let heal = (): void => {};
    const healed = new Promise<void>((resolve) => {
      heal = resolve;
    });
    this.#partition = { name, healed };
    return () => {
      this.#partition = undefined;
      heal();
    };
  }

  close(): void {
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Reads the line `SOURCE PORT` that precedes a connection's data, and forwards the data in both directions. */
  async #serve(client: Socket): Promise<void> {
    this.#track(client);
    const first = await new Promise<Buffer>((resolve) =>
      client.once('data', (data) => {
        client.pause();
        resolve(data);
      }),
    );
    const end = first.indexOf('\n');
    const [source, port] = first.toString('latin1', 0, end).split(' ');
    if (!(Number(port) >= 1 && Number(port) <= 65_535)) return void client.destroy();
    client.unshift(first.subarray(end + 1));
    const server = this.#track(connect({ host: '127.0.0.1', port: Number(port), noDelay: true }));
    const reachable = async (): Promise<void> => {
      const { name, healed } = this.#partition ?? {};
      if (name === source || name === this.owners.get(Number(port))) await healed;
    };
    const forward = async (from: Socket, to: Socket): Promise<void> => {
      try {
        for await (const chunk of from) {
          await reachable();
          await new Promise((resolve) => to.write(chunk, resolve));
        }
      } catch {
        // The connection was reset. Close the other side as well.
      }
      await reachable();
      to.destroy();
    };
    await Promise.all([forward(client, server), forward(server, client)]);
  }

  #track(socket: Socket): Socket {
    this.#sockets.add(socket);
    return socket.on('error', () => {}).once('close', () => this.#sockets.delete(socket));
  }
}
