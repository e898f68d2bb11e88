/** Generates the HTTP reference from the gateway's OpenAPI document. */
import { type ErrorCode, explainCode } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { type GatewayOptions, startGateway } from '../../src/gateway/index.ts';
import { page, table } from './page.ts';

interface Operation {
  readonly summary?: string;
  readonly description?: string;
  readonly parameters?: readonly { name: string; in: string; description?: string; required?: boolean }[];
  readonly requestBody?: { content: Record<string, { schema: Schema }> };
  readonly responses: Record<string, Response>;
}

interface Response {
  readonly description: string;
  readonly 'x-error-codes'?: readonly ErrorCode[];
}

interface Schema {
  readonly properties?: Record<string, { description?: string; type?: string }>;
  readonly required?: readonly string[];
}

export async function httpPage(): Promise<string> {
  const document: { paths: Record<string, Record<string, Operation>> } = await withGateway(fetchInlined);
  const operations = Object.entries(document.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ path, method: method.toUpperCase(), operation })),
  );
  return page('HTTP', 'the schemas that validate requests', [
    'The gateway serves the same information at `/openapi.json` (OpenAPI 3.1). Every error response has the form',
    '`{"success": false, "error": "...", "code": "...", "request_id": "..."}`, with a code from [errors.md](errors.md).',
    'A 4xx response can also have `field`, which names the part of the request at fault, such as `items[3].leaf_index`.',
    'Every response has an `X-Request-ID` header. Responses with status 429 or 503 also have `Retry-After`.',
    '',
    ...operations.flatMap(({ path, method, operation }) => section(path, method, operation)),
  ]);
}

/**
 * Calls `use` with the URL of a temporary gateway that serves only `/openapi.json`. That route uses neither the stores nor
 * the hasher, so the gateway is given stubs.
 */
export async function withGateway<T>(use: (url: string) => Promise<T>): Promise<T> {
  const absent = {} as never;
  const options: GatewayOptions = {
    'server.port': 0,
    tasks: absent,
    batches: absent,
    health: absent,
    monitoring: absent,
    keys: absent,
    workerRequests: absent,
    artifacts: absent,
    trees: absent,
    uploads: absent,
    // The webhook dispatcher starts with the gateway, and polls this.
    notifications: { webhooks: { isInUse: async () => false } } as never,
    owners: absent,
    hasher: absent,
    authentication: { mode: 'none' },
    logger: silentLogger,
  };
  const gateway = await startGateway(options);
  try {
    return await use(gateway.url);
  } finally {
    await gateway.close();
  }
}

/** Fetches a gateway's OpenAPI document, and replaces each reference with its target. */
export async function fetchInlined(url: string) {
  const text = await (await fetch(`${url}/openapi.json`)).text();
  const { components } = JSON.parse(text);
  const inline = (json: string): ReturnType<typeof JSON.parse> =>
    JSON.parse(json, (_key, value) => {
      if (value?.$ref === undefined) return value;
      const { $ref, ...siblings } = value;
      const [, , section, name] = $ref.split('/');
      return { ...inline(JSON.stringify(components[section][name])), ...siblings };
    });
  return inline(text);
}

/** Returns the description of a response. If that only lists error codes, adds their explanations. */
function meaningOf({ description, 'x-error-codes': codes }: Response): string {
  if (description !== codes?.join(', ')) return description;
  return codes.map((code) => `${code}: ${explainCode(code)}`).join(' ');
}

function section(path: string, method: string, operation: Operation): string[] {
  const schema = operation.requestBody?.content['application/json']?.schema;
  const parameters = (operation.parameters ?? []).map((p) => [
    `\`${p.name}\``,
    p.in,
    p.required ? 'yes' : 'no',
    p.description ?? '',
  ]);
  const fields = Object.entries(schema?.properties ?? {}).map(([name, field]) => [
    `\`${name}\``,
    'body',
    schema?.required?.includes(name) ? 'yes' : 'no',
    field.description ?? '',
  ]);
  const inputs = [...parameters, ...fields];
  return [
    `## ${method} ${path}`,
    '',
    [operation.summary, operation.description].filter(Boolean).join('. '),
    '',
    ...(inputs.length === 0 ? [] : table(['input', 'in', 'required', 'meaning'], inputs)),
    ...table(
      ['status', 'meaning'],
      Object.entries(operation.responses).map(([status, response]) => [status, meaningOf(response)]),
    ),
  ];
}
