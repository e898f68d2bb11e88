/** Assembles the SDK client from the methods of each feature. */

import { createAdminClient } from './admin.ts';
import { createCircuitClient } from './circuits.ts';
import { createMonitoringClient } from './monitoring.ts';
import { createNotificationClient } from './notifications.ts';
import { createOwnerClient } from './owners.ts';
import { createTaskClient } from './tasks.ts';
import { Transport } from './transport.ts';
import { createTreeClient } from './trees.ts';
import type { Client, ClientOptions } from './types.ts';
import { type FileAccess, WEB_FILES } from './upload.ts';

/**
 * Creates a client, without contacting the gateway. Throws `invalid_request` if `url` is not an HTTP(S) URL or contains
 * credentials, or is a list that mixes HTTP and HTTPS.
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
  };
}
