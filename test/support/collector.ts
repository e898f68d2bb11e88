/** A mock OpenTelemetry collector. It decodes OTLP/HTTP requests by the field numbers of opentelemetry-proto. */
import { createServer, type IncomingMessage } from 'node:http';
import { buffer } from 'node:stream/consumers';
import type { TestContext } from 'node:test';
import { BinaryReader, WireType } from '@bufbuild/protobuf/wire';
import { listen } from './listen.ts';

/** Returns the values of a field of a Protocol Buffers message. A number is returned as its bytes. */
function fields(message: Buffer | undefined, number: number): Buffer[] {
  const values = [];
  for (const reader = new BinaryReader(message ?? new Uint8Array()); reader.pos < reader.len; ) {
    const [found, type] = reader.tag();
    const value = type === WireType.LengthDelimited ? reader.bytes() : reader.skip(type);
    if (found === number) values.push(Buffer.from(value));
  }
  return values;
}

const field = (message: Buffer | undefined, number: number): Buffer | undefined => fields(message, number)[0];

/** Decodes `KeyValue` messages. A value that is not a string becomes undefined. */
const attributesOf = (pairs: Buffer[]): Record<string, string | undefined> =>
  Object.fromEntries(pairs.map((pair) => [field(pair, 1)?.toString(), field(field(pair, 2), 1)?.toString()]));

const decode = (request: Buffer) =>
  fields(request, 1).flatMap((resourceSpans) =>
    fields(resourceSpans, 2)
      .flatMap((scopeSpans) => fields(scopeSpans, 2))
      .map((span) => ({
        service: attributesOf(fields(field(resourceSpans, 1), 1))['service.name'],
        traceId: field(span, 1)?.toString('hex'),
        id: field(span, 2)?.toString('hex'),
        parentId: field(span, 4)?.toString('hex'),
        name: String(field(span, 5)),
        startMs: Number((field(span, 7)?.readBigUInt64LE() ?? 0n) / 1_000_000n),
        endMs: Number((field(span, 8)?.readBigUInt64LE() ?? 0n) / 1_000_000n),
        attributes: attributesOf(fields(span, 9)),
        isError: field(field(span, 15), 3)?.[0] === 2,
      })),
  );

/** Starts a collector that lasts until the end of the test. It responds with `status` and `body`, or without a status, never. */
export async function startCollector(t: TestContext) {
  const collector = {
    url: '',
    status: 200 as number | undefined,
    body: Buffer.alloc(0),
    requests: [] as (Pick<IncomingMessage, 'url' | 'headers'> & { body: Buffer })[],
    spans: () => collector.requests.flatMap(({ body }) => decode(body)),
  };
  const server = createServer(async (request, response) => {
    collector.requests.push({ url: request.url, headers: request.headers, body: await buffer(request) });
    if (collector.status !== undefined) response.writeHead(collector.status).end(collector.body);
  });
  collector.url = (await listen(server)).url;
  t.after(() => server.close().closeAllConnections());
  return collector;
}
