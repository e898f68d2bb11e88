/** A webhook endpoint on loopback that records its requests. */
import { createHmac } from 'node:crypto';
import { createServer, type IncomingHttpHeaders, type ServerResponse } from 'node:http';
import { text } from 'node:stream/consumers';
import { listen } from './listen.ts';

export interface ReceivedWebhook {
  readonly headers: IncomingHttpHeaders;
  readonly body: string;
}

export interface WebhookReceiver extends AsyncDisposable {
  readonly url: string;
  readonly requests: readonly ReceivedWebhook[];
}

/** Starts a receiver. `respond` is called after a request has been recorded, and need not end the response. */
export async function startWebhookReceiver(
  respond: (response: ServerResponse, request: ReceivedWebhook, index: number) => unknown = (response) =>
    response.end(),
  host?: string,
): Promise<WebhookReceiver> {
  const requests: ReceivedWebhook[] = [];
  const server = createServer(async (request, response) => {
    const body = await text(request).catch(() => undefined);
    if (body === undefined) return;
    const received = { headers: request.headers, body };
    respond(response, received, requests.push(received) - 1);
  });
  const { url } = await listen(server, host);
  return {
    url: `${url}/hook`,
    requests,
    [Symbol.asyncDispose]: async () => {
      server.close().closeAllConnections();
    },
  };
}

/** Checks a signature as the Standard Webhooks specification defines it, without the library that the gateway uses. */
export function isSignedWith(secret: string, { headers, body }: ReceivedWebhook): boolean {
  const hmac = createHmac('sha256', Buffer.from(secret.slice('whsec_'.length), 'base64'));
  hmac.update(`${headers['webhook-id']}.${headers['webhook-timestamp']}.${body}`);
  return String(headers['webhook-signature'])
    .split(' ')
    .includes(`v1,${hmac.digest('base64')}`);
}
