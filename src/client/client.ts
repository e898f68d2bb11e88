/** Assembles the SDK client from the methods of each feature. */

import { type FileAccess, WEB_FILES } from './circuit-files/upload.ts';
import { createAdminClient } from './methods/admin.ts';
import { createCircuitClient } from './methods/circuits.ts';
import { createMonitoringClient } from './methods/monitoring.ts';
import { createNotificationClient } from './methods/notifications.ts';
import { createOwnerClient } from './methods/owners.ts';
import { createTaskClient } from './methods/tasks.ts';
import { createTreeClient } from './methods/trees.ts';
import { Transport } from './transport/transport.ts';
import type { Client, ClientOptions } from './types.ts';

/**
 * Creates a client, without contacting the gateway. Throws `invalid_request` if `url` is not an HTTP(S) URL or contains
 * credentials, or is a list that mixes HTTP and HTTPS. Throws `plaintext_refused` for an HTTP URL beyond loopback, unless
 * `allowPlaintext` is true.
 *
 * @example
 * const client = createClient({ url: 'https://prove.example:8080', apiKey });
 */
export const createClient = (options: ClientOptions): Client => createClientWith(options, WEB_FILES);

export function createClientWith(options: ClientOptions, files: FileAccess): Client {
  const transport = new Transport(options);
  return {
    ...createTaskClient(transport),
    ...createTreeClient(transport),
    ...createCircuitClient(transport, files),
    ...createMonitoringClient(transport),
    ...createNotificationClient(transport),
    ...createOwnerClient(transport),
    ...createAdminClient(transport),
    fork: () => createClientWith(options, files),
  };
}
