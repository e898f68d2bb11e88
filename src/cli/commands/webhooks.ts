/** `zkraft webhooks`: manages webhooks and reads their delivery logs. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Argv } from 'yargs';
import type { Delivery, Webhook } from '../../client/index.ts';
import { ZkraftError } from '../../common/index.ts';
import { parentCommand } from '../framework/command.ts';
import { readText } from '../framework/inputs.ts';
import { argument, PAGE_OPTIONS, stringOption, usageError } from '../framework/options.ts';
import { type InputContext, readStdin } from '../framework/stdin.ts';
import { facts, type Terminal, table } from '../framework/terminal.ts';
import { type GatewayContext, gatewayCommand, gatewayFlags } from '../shared/network/gateway-calls.ts';
import { eventTypesOf } from './tasks/index.ts';

const TEST_POLL_MS = 250;
const TEST_WAIT_MS = 60_000;

const SETTINGS_OPTIONS = {
  types: stringOption('Comma-separated event types [default for a new webhook: all task.* and batch.* types]'),
  description: stringOption('A note about the webhook'),
  header: {
    ...stringOption(
      "'NAME: VALUE' for every request; may be repeated. To keep a value out of the process list, use @FILE or @- (standard input), with one header per line",
    ),
    array: true,
  },
} as const;

/** Parses the values of `--header`, which have the syntax of curl's. Errors quote no header. */
async function headersOf(
  flags: readonly string[] | undefined,
  context: InputContext,
): Promise<Record<string, string> | undefined> {
  if (flags === undefined) return undefined;
  const headers = new Map<string, string>();
  for (const flag of flags) {
    let content = flag;
    if (flag === '@-') content = await readStdin('headers', context, true);
    else if (flag.startsWith('@')) content = await readText(flag.slice(1), 'header');
    for (const line of content.trim().split(/[\r\n]\s*/)) {
      const [, name, value = ''] = /^([^:]+):(.*)$/.exec(line) ?? [];
      if (name === undefined || headers.has(name)) {
        throw usageError("each --header must be 'NAME: VALUE' with a different name", 'header');
      }
      headers.set(name, value.trim());
    }
  }
  return Object.fromEntries(headers);
}

const webhookArgument = (yargs: Argv<object>) => gatewayFlags(yargs).positional('webhook', argument('Webhook ID'));

const add = gatewayCommand(
  'add <endpoint>',
  'Create a webhook and print its signing secret',
  (yargs) =>
    gatewayFlags(yargs)
      .positional(
        'endpoint',
        argument('URL that receives the events. Beyond loopback, http:// needs --allow-plaintext'),
      )
      .options(SETTINGS_OPTIONS)
      .example('$0 webhooks add https://example.com/hooks/zkraft', 'Deliver the events of tasks and batches')
      .example('$0 webhooks add https://example.com/hooks/zkraft --header @headers.txt', 'Also send credentials'),
  async (
    { endpoint, types, description, header, 'allow-plaintext': allow_plaintext },
    { client, terminal, signal },
  ) => {
    // The variable and a saved login are choices about the gateway, so only the flag applies to the endpoint.
    const settings = {
      url: endpoint,
      headers: await headersOf(header, { terminal, signal }),
      event_types: eventTypesOf(types),
      description,
      allow_plaintext,
    };
    printWebhook(terminal, await client.createWebhook(settings));
  },
);

const ls = gatewayCommand(
  'ls',
  'List your webhooks',
  (yargs) => gatewayFlags(yargs).example('$0 webhooks ls', 'List the IDs and URLs'),
  async (_argv, { client, terminal }) => {
    const list = await client.webhooks();
    terminal.result(
      { success: true, webhooks: list },
      table(
        ['WEBHOOK', 'STATE', 'URL', 'DESCRIPTION'],
        list.map((webhook) => [webhook.webhook_id, stateOf(webhook), webhook.url, webhook.description]),
      ),
    );
    for (const { webhook_id: id, warning } of list) if (warning !== undefined) terminal.warn(`${id}: ${warning}`);
  },
);

const show = gatewayCommand(
  'show <webhook>',
  'Show the settings of a webhook',
  (yargs) => webhookArgument(yargs).example('$0 webhooks show ID --json', 'Print the webhook as JSON'),
  async ({ webhook }, { client, terminal }) => printWebhook(terminal, await client.getWebhook(webhook)),
);

const update = gatewayCommand(
  'update <webhook>',
  'Change, disable or enable a webhook',
  (yargs) =>
    webhookArgument(yargs)
      .option('endpoint', stringOption('URL that receives the events'))
      .options(SETTINGS_OPTIONS)
      .option('clear-headers', {
        type: 'boolean',
        conflicts: 'header',
        describe: 'Remove all headers; --header replaces them',
      })
      .option('enabled', { type: 'boolean', describe: 'Enable the webhook; --no-enabled disables it' })
      .example('$0 webhooks update ID --no-enabled', 'Stop deliveries'),
  async ({ webhook, endpoint, types, description, enabled, ...argv }, { client, terminal, signal }) => {
    const headers = argv['clear-headers'] ? {} : await headersOf(argv.header, { terminal, signal });
    const allow_plaintext = argv['allow-plaintext'];
    const changes = { url: endpoint, headers, event_types: eventTypesOf(types), description, enabled, allow_plaintext };
    if (Object.values(changes).every((value) => value === undefined)) {
      throw usageError('nothing to change (see zkraft webhooks update --help)');
    }
    printWebhook(terminal, await client.updateWebhook(webhook, changes));
  },
);

const rotate = gatewayCommand(
  'rotate-secret <webhook>',
  'Replace the secret; the old one also signs for 24 hours',
  (yargs) => webhookArgument(yargs).example('$0 webhooks rotate-secret ID', 'Print a new secret'),
  async ({ webhook }, { client, terminal }) => printWebhook(terminal, await client.rotateWebhookSecret(webhook)),
);

const test = gatewayCommand(
  'test <webhook>',
  'Send a test message and show the first attempt',
  (yargs) => webhookArgument(yargs).example('$0 webhooks test ID', 'Exit with 1 if the attempt fails'),
  async ({ webhook }, context) => {
    const { client, terminal } = context;
    const delivery = await firstAttempt(context, await client.testWebhook(webhook));
    terminal.result({ ...delivery, success: delivery.status === 'succeeded' }, deliveryLines([delivery]));
    return delivery.status === 'succeeded' ? 0 : 1;
  },
);

const deliveries = gatewayCommand(
  'deliveries <webhook>',
  'Show the delivery log, newest first',
  (yargs) =>
    webhookArgument(yargs)
      .option('status', { choices: ['pending', 'succeeded', 'failed'] as const, describe: 'Filter by status' })
      .options(PAGE_OPTIONS)
      .example('$0 webhooks deliveries ID --status failed --json', 'Print failed deliveries with their attempts'),
  async ({ webhook, status, limit, cursor }, { client, terminal }) => {
    const { deliveries, next_cursor } = await client.webhookDeliveries(webhook, { status, limit, cursor });
    terminal.page({ success: true, deliveries, next_cursor }, deliveryLines(deliveries));
  },
);

const retry = gatewayCommand(
  'retry <webhook> <delivery>',
  'Send a delivery again now',
  (yargs) =>
    webhookArgument(yargs)
      .positional('delivery', argument('Delivery ID'))
      .example('$0 webhooks retry ID DELIVERY', 'Queue another attempt'),
  async ({ webhook, delivery }, { client, terminal }) => {
    const queued = await client.retryDelivery(webhook, delivery);
    terminal.result(queued, [`Queued delivery ${delivery}.`]);
  },
);

const rm = gatewayCommand(
  'rm <webhook>',
  'Delete a webhook',
  (yargs) => webhookArgument(yargs).example('$0 webhooks rm ID', 'Delete the webhook and drop its pending deliveries'),
  async ({ webhook }, { client, terminal }) => {
    await client.deleteWebhook(webhook);
    terminal.result({ success: true, webhook_id: webhook }, [`Deleted webhook ${webhook}.`]);
  },
);

export const webhooks = parentCommand(
  'webhooks',
  'Manage the endpoints that receive your events',
  [add, ls, show, update, rotate, test, deliveries, retry, rm],
  ['$0 webhooks add https://example.com/hooks/zkraft', 'Create a webhook'],
);

/** Polls the newest entries of the log until the delivery has been attempted. */
async function firstAttempt({ client }: GatewayContext, queued: Delivery) {
  const { webhook_id: webhookId, delivery_id: deliveryId } = queued;
  for (const endMs = performance.now() + TEST_WAIT_MS; performance.now() < endMs; await sleep(TEST_POLL_MS)) {
    const page = await client.webhookDeliveries(webhookId, { limit: 100 });
    const delivery = page.deliveries.find((entry) => entry.delivery_id === deliveryId && entry.attempt_count > 0);
    if (delivery !== undefined) return delivery;
  }
  throw new ZkraftError(
    'request_timeout',
    `delivery ${deliveryId} is queued, but no attempt was seen within a minute`,
    { remedy: `see zkraft webhooks deliveries ${webhookId}` },
  );
}

const stateOf = ({ enabled }: Webhook): string => (enabled ? 'enabled' : 'disabled');

function printWebhook(terminal: Terminal, webhook: Webhook & { readonly secret?: string }): void {
  const { secret, previous_secret_expires_at: oldSecretExpiry } = webhook;
  const lines = facts({
    Webhook: webhook.webhook_id,
    URL: webhook.url,
    Headers: webhook.header_names.join(', '),
    State: stateOf(webhook),
    Events: webhook.event_types.join(', '),
    Description: webhook.description,
    'Old secret': oldSecretExpiry && `also signs until ${oldSecretExpiry}`,
  });
  if (secret === undefined) terminal.result(webhook, lines);
  else {
    terminal.note([...lines, 'Save this secret now: it is not shown again.']);
    terminal.result(webhook, [secret]);
  }
  if (webhook.warning !== undefined) terminal.warn(webhook.warning);
}

const deliveryLines = (list: readonly Delivery[]): string[] =>
  table(
    ['DELIVERY', 'CREATED', 'EVENT', 'STATUS', 'ATTEMPTS', 'LAST RESULT'],
    list.map(({ delivery_id, created_at, event, status, attempt_count, attempts }) => {
      const last = attempts.at(-1);
      const result = last && (last.error ?? `HTTP ${last.http_status}`);
      return [delivery_id, created_at, event.type, status, attempt_count, result];
    }),
  );
