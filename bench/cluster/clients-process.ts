/**
 * The process that submits the tasks of `bench cluster`. It runs nothing else, because other work on its event loop
 * would be measured as gateway latency.
 */
import { disconnect, readConfig, serveRequests } from '../harness/child.ts';
import type { ClientsConfig, ClientsRequest } from './load.ts';
import { Submitter } from './submitter.ts';

const { gatewayUrl, leaves } = readConfig<ClientsConfig>();
const submitter = new Submitter(gatewayUrl, leaves);

serveRequests(async (request: ClientsRequest): Promise<unknown> => {
  switch (request.kind) {
    case 'submit':
      return await submitter.run(request.config);
    case 'proved':
      submitter.proved = request.count;
      return true;
    case 'reset-in-flight':
      submitter.resetInFlight(request.proved);
      return true;
    case 'close':
      submitter.close();
      disconnect();
      return true;
  }
});
