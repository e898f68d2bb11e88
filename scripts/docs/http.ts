/** Generates the HTTP reference from the gateway's OpenAPI document. */
import { capitalized } from '../../bench/harness/report.ts';
import { type ErrorCode, explainCode } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { type GatewayOptions, startGateway } from '../../src/gateway/index.ts';
import { groupBy, link, page, table } from './page.ts';
import { type Entry, SharedEntries } from './shared-entries.ts';

export interface Document {
  readonly tags: readonly { name: string }[];
  readonly paths: Record<string, Record<string, Operation>>;
}

interface Operation {
  readonly tags: readonly [string];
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
  readonly properties?: Record<string, { description?: string; type?: string; 'x-guard'?: boolean }>;
  readonly required?: readonly string[];
}

/** An operation with its heading, such as `GET /health`. */
interface Route extends Operation {
  readonly title: string;
}

/** A parameter, a header or a field of the body. */
interface Input extends Entry {
  readonly cells: readonly string[];
  readonly isRequired: boolean;
}

/** An error code with its HTTP status. The same code can have another status in another operation. */
interface Failure {
  readonly status: string;
  readonly code: ErrorCode;
}

export async function httpPage(): Promise<string> {
  const { tags, paths }: Document = await withGateway(fetchInlined);
  const routes = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ ...operation, title: `${method.toUpperCase()} ${path}` })),
  );
  const common = commonErrors(routes);
  // A required input stays in the table of its operation, so that the table suffices for a first request.
  const optionalInputs = routes.map((route) => inputsOf(route).filter(({ isRequired }) => !isRequired));
  const shared = new SharedEntries('Input', optionalInputs);
  const topics = [...new Set([...tags.map(({ name }) => name), ...routes.flatMap((route) => route.tags)])];
  return page('HTTP', 'the schemas that validate requests', [
    `- Operations: ${topics.map((topic) => link(capitalized(topic))).join(', ')}`,
    `- ${link('Common errors')}, which most operations can return`,
    `- ${link('Shared inputs')}, which several operations accept`,
    '',
    'Each operation lists its parameters, its headers, the top-level fields of its body and its responses. The gateway serves the',
    'complete schemas of requests and responses at `/openapi.json` (OpenAPI 3.1). Every response has an `X-Request-ID` header.',
    'An optional field that is `null` counts as absent, unless its description gives `null` a meaning or its table says "not `null`".',
    '',
    ...topics.flatMap((topic) => {
      const own = routes.filter((route) => route.tags.includes(topic));
      const index = own.map(({ title }) => `- ${link(title)}`);
      return [`## ${capitalized(topic)}`, '', ...index, '', ...own.flatMap((route) => section(route, common, shared))];
    }),
    '## Common errors',
    '',
    'Every error response has the form `{"success": false, "error": "...", "code": "...", "request_id": "..."}`. A 4xx response can',
    'also have `field`, which names the part of the request at fault, such as `items[3].leaf_index`. Responses with status 429 or',
    '503 also have a `Retry-After` header.',
    '',
    'Every operation can return the following errors, unless its section says otherwise. [Errors](errors.md) explains all other codes.',
    '',
    ...table(
      ['status', 'code', 'meaning'],
      common.map(({ status, code }) => [status, `\`${code}\``, explainCode(code)]),
    ),
    '## Shared inputs',
    '',
    'These inputs are optional. Each description applies to the operations that link to it.',
    '',
    ...shared.sections(inputTable),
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
    audit: absent,
    accounts: absent,
    pools: absent,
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

const failuresOf = ({ responses }: Operation): Failure[] =>
  Object.entries(responses).flatMap(([status, { 'x-error-codes': codes = [] }]) =>
    codes.map((code) => ({ status, code })),
  );

const includes = (failures: readonly Failure[], { status, code }: Failure): boolean =>
  failures.some((failure) => failure.status === status && failure.code === code);

/** Returns the errors that more than half of the operations can return, ordered by status. */
function commonErrors(operations: readonly Operation[]): Failure[] {
  const occurrences = groupBy(operations.flatMap(failuresOf), ({ status, code }) => `${status} ${code}`);
  const frequent = [...occurrences.values()].filter((same) => same.length > operations.length / 2);
  return frequent.map(([failure]) => failure).sort((a, b) => Number(a.status) - Number(b.status));
}

function inputsOf({ parameters = [], requestBody }: Operation): Input[] {
  const { properties = {}, required = [] } = requestBody?.content['application/json']?.schema ?? {};
  const fields = Object.entries(properties).map(([name, { description = '', 'x-guard': isGuard }]) => ({
    name,
    in: isGuard ? 'body, not `null`' : 'body',
    description,
    required: required.includes(name),
  }));
  return [...parameters, ...fields].map(({ name, in: place, description = '', required: isRequired = false }) => {
    const cells = [place, isRequired ? 'yes' : 'no', description];
    return { name, text: cells.join(' '), cells, isRequired };
  });
}

const inputTable = (inputs: readonly Input[]): string[] =>
  table(
    ['input', 'in', 'required', 'meaning'],
    inputs.map(({ name, cells }) => [`\`${name}\``, ...cells]),
  );

const codeList = (codes: readonly string[]): string => codes.map((code) => `\`${code}\``).join(', ');

/** Lists the responses of an operation, without the common errors. */
function responseList(operation: Operation, common: readonly Failure[]): string[] {
  const items = Object.entries(operation.responses).flatMap(([status, response]) => {
    const { description, 'x-error-codes': codes = [] } = response;
    const onlyListsCodes = description === codes.join(', ');
    const own = codes.filter((code) => !includes(common, { status, code }));
    const meaning = `${onlyListsCodes ? '' : description} ${codeList(own)}`.trim();
    return meaning === '' ? [] : `- ${status}: ${meaning}`;
  });
  const absent = common.filter((failure) => !includes(failuresOf(operation), failure));
  const exceptions = absent.length > 0 ? `, except ${codeList(absent.map(({ code }) => code))}` : '';
  return ['Responses and [error codes](errors.md):', '', ...items, `- ${link('Common errors')}${exceptions}`, ''];
}

function section(route: Route, common: readonly Failure[], shared: SharedEntries<Input>): string[] {
  const inputs = inputsOf(route);
  const own = inputs.filter((input) => !shared.has(input));
  const links = shared.links(inputs);
  return [
    `### ${route.title}`,
    '',
    [route.summary, route.description].filter(Boolean).join('. '),
    '',
    ...(own.length > 0 ? inputTable(own) : []),
    ...(links.length > 0 ? [`Shared inputs: ${links.join(', ')}.`, ''] : []),
    ...responseList(route, common),
  ];
}
