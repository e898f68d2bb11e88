/**
 * A minimal HTTP client that sends one POST at a time and returns only the response status. It uses a raw socket, which
 * needs less CPU time than node:http, because the clients share CPUs with the system under test.
 */
import { connect, type Socket } from 'node:net';

const HEAD_END = '\r\n\r\n';
const RESPONSE_TIMEOUT_MS = 30_000;

export class Connection {
  readonly #host: string;
  readonly #port: number;
  #socket: Socket | undefined;
  #received = '';
  #settle: ((response: string) => void) | undefined;

  constructor({ hostname, port }: URL) {
    this.#host = hostname;
    this.#port = Number(port);
  }

  /**
   * Sends a request and resolves to the HTTP status code, or to the string `error` if the connection closes or times
   * out. The previous request must have completed.
   */
  post(request: Buffer): Promise<string> {
    return new Promise((resolve) => {
      this.#settle = resolve;
      this.#socket ??= this.#open();
      this.#socket.write(request);
    });
  }

  close(): void {
    this.#socket?.destroy();
  }

  #open(): Socket {
    const socket = connect({ host: this.#host, port: this.#port, noDelay: true });
    socket.setEncoding('latin1');
    socket.setTimeout(RESPONSE_TIMEOUT_MS, () => socket.destroy());
    socket.on('error', () => {});
    socket.on('data', (text: string) => {
      this.#received += text;
      this.#read();
    });
    // When the socket closes, fail the pending request, if any. The next request opens a new socket.
    socket.on('close', () => {
      this.#socket = undefined;
      this.#complete('error');
    });
    return socket;
  }

  #read(): void {
    const bodyAt = this.#received.indexOf(HEAD_END) + HEAD_END.length;
    if (bodyAt < HEAD_END.length) return;
    const [, status = 'error'] = this.#received.split(' ', 2);
    // The gateway always sets Content-Length on responses to POST, so this client need not parse chunked encoding.
    const [, bytes = '0'] = /\r\ncontent-length: (\d+)/i.exec(this.#received) ?? [];
    if (this.#received.length >= bodyAt + Number(bytes)) this.#complete(status);
  }

  #complete(response: string): void {
    this.#received = '';
    const settle = this.#settle;
    this.#settle = undefined;
    settle?.(response);
  }
}

/** Serialises a JSON POST request. */
export function postRequest(url: URL, body: string): Buffer {
  const head = [
    `POST ${url.pathname} HTTP/1.1`,
    `host: ${url.host}`,
    'content-type: application/json',
    `content-length: ${Buffer.byteLength(body)}`,
  ];
  return Buffer.from(head.join('\r\n') + HEAD_END + body);
}
