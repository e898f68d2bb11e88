/** Tests the TLS settings and a development network that uses TLS for HTTP and gRPC. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { request as httpRequest } from 'node:http';
import { request as httpsRequest } from 'node:https';
import { connect } from 'node:net';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { ChannelCredentials, Metadata, status } from '@grpc/grpc-js';
import { ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { CoordinatorServiceClient, fromServiceError, WORKER_KEY_HEADER } from '../../src/common/rpc/index.ts';
import { loadConfig } from '../../src/config/index.ts';
import { launchCoordinator } from '../../src/launch/coordinator.ts';
import { launchGateway } from '../../src/launch/gateway.ts';
import { launchWorker } from '../../src/launch/worker.ts';
import { createTestCa, type Pair, type TestCa, WITHOUT_OPENSSL } from '../support/certificates.ts';
import { type DevProcess, startDev, zkraft } from '../support/cli.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

interface JsonResponse {
  readonly status: number;
  readonly json: Readonly<Record<string, string>>;
}

function call(url: string, path: string, ca: string | undefined, body?: unknown): Promise<JsonResponse> {
  const { protocol } = new URL(url);
  return new Promise((resolve, reject) => {
    const options = {
      method: body === undefined ? 'GET' : 'POST',
      headers: { 'content-type': 'application/json' },
      agent: false as const,
      ...(ca === undefined ? {} : { ca: readFileSync(ca) }),
    };
    const request = (protocol === 'https:' ? httpsRequest : httpRequest)(`${url}${path}`, options, (response) => {
      const chunks: Buffer[] = [];
      response.on('data', (chunk: Buffer) => chunks.push(chunk));
      response.on('end', () =>
        resolve({ status: response.statusCode ?? 0, json: JSON.parse(Buffer.concat(chunks).toString()) }),
      );
    });
    request.on('error', reject);
    request.end(body === undefined ? undefined : JSON.stringify(body));
  });
}

/**
 * Sends a heartbeat for an unregistered worker, and returns the gRPC status and the zkraft error code. An error from
 * the coordinator itself, such as `unknown_worker`, shows that the TLS handshake succeeded.
 */
async function heartbeat(
  address: string,
  credentials: ChannelCredentials,
  workerId = 'worker-unregistered',
): Promise<{ code: number; error: string }> {
  const client = new CoordinatorServiceClient(address, credentials, { 'grpc.enable_http_proxy': 0 });
  try {
    return await new Promise((resolve) => {
      const message = {
        workerId,
        sessionId: 1n,
        heldLeases: [],
        draining: false,
        slots: 0,
        loadedCircuits: [],
        preparations: [],
      };
      const metadata = new Metadata();
      metadata.set(WORKER_KEY_HEADER, 'a'.repeat(64));
      client.sendHeartbeat(message, metadata, { deadline: Date.now() + 30_000 }, (error) =>
        resolve({ code: error?.code ?? 0, error: error ? fromServiceError(error).code : '' }),
      );
    });
  } finally {
    client.close();
  }
}

describe('TLS', { skip: WITHOUT_OPENSSL }, () => {
  const dir = temporaryDirectory('tls');
  let trustedCa: TestCa;
  let otherCa: TestCa;
  let server: Pair;
  let worker: Pair;

  before(() => {
    trustedCa = createTestCa(dir, 'ours');
    otherCa = createTestCa(dir, 'other');
    server = trustedCa.issue('server');
    worker = trustedCa.issue('worker');
  });

  describe('network', () => {
    let network: DevProcess;

    before(async () => {
      network = await startDev(
        join(dir, 'data'),
        ['--tls-cert-file', server.cert, '--tls-key-file', server.key, '--tls-ca-file', trustedCa.cert],
        [4],
      );
    });
    after(() => network?.stop());

    it('a task submitted over HTTPS is proved by a worker that authenticates with a client certificate', async () => {
      assert.match(network.gatewayUrl, /^https:/);
      const submitted = await call(network.gatewayUrl, '/api/v1/tasks/merkle', trustedCa.cert, {
        leaves: ['11', '22', '33'],
        leaf_index: 1,
        depth: 4,
      });
      assert.equal(submitted.status, 202, JSON.stringify(submitted.json));
      let task: JsonResponse | undefined;
      for (let tries = 0; tries < 12 && task?.json.status !== 'completed'; tries++) {
        task = await call(network.gatewayUrl, `/api/v1/tasks/${submitted.json.task_id}?wait=10s`, trustedCa.cert);
      }
      assert.equal(task?.json.status, 'completed');
      assert.match(
        task?.json.worker_id ?? '',
        /^server-[0-9a-f]{8}$/,
        'the worker ID must start with the certificate name',
      );
    });

    it('the gateway rejects plaintext connections and keeps serving', async () => {
      const plain = network.gatewayUrl.replace('https:', 'http:');
      await assert.rejects(call(plain, '/livez', undefined));
      const { port } = new URL(network.gatewayUrl);
      await new Promise<void>((done) => {
        const socket = connect(Number(port), '127.0.0.1', () => socket.write(Buffer.alloc(4_096, 0xff)));
        socket.on('error', () => {});
        socket.on('close', () => done());
      });
      assert.equal((await call(network.gatewayUrl, '/livez', trustedCa.cert)).status, 200);
    });

    it('a client that trusts another CA rejects the gateway certificate', async () => {
      await assert.rejects(call(network.gatewayUrl, '/livez', otherCa.cert), {
        code: 'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
      });
    });

    it('a worker connection requires mutual TLS with the configured CA on both sides', async () => {
      const address = network.ready.coordinator_grpc as string;
      const untrusted = otherCa.issue('worker');
      const ssl = (ca: string, pair?: Pair) =>
        ChannelCredentials.createSsl(
          readFileSync(ca),
          pair ? readFileSync(pair.key) : null,
          pair ? readFileSync(pair.cert) : null,
        );
      assert.equal((await heartbeat(address, ssl(trustedCa.cert, worker))).error, 'unknown_worker');
      for (const [description, credentials] of [
        ['plain text', ChannelCredentials.createInsecure()],
        ['no certificate', ssl(trustedCa.cert)],
        ['client certificate from another CA', ssl(trustedCa.cert, untrusted)],
        ['client trusts another CA', ssl(otherCa.cert, worker)],
      ] as const) {
        const { code } = await heartbeat(address, credentials);
        assert.ok(code === status.UNAVAILABLE || code === status.DEADLINE_EXCEEDED, `${description}: ${code}`);
      }
      assert.equal((await heartbeat(address, ssl(trustedCa.cert, worker))).error, 'unknown_worker');
    });

    it('a worker ID must equal the common name of its client certificate, or start with that name and a hyphen', async () => {
      const address = network.ready.coordinator_grpc as string;
      const credentials = ChannelCredentials.createSsl(
        readFileSync(trustedCa.cert),
        readFileSync(worker.key),
        readFileSync(worker.cert),
      );
      for (const id of ['worker', 'worker-7']) {
        assert.equal((await heartbeat(address, credentials, id)).error, 'unknown_worker', id);
      }
      for (const id of ['workers', 'worker2', 'other-worker', 'Worker', '']) {
        assert.equal((await heartbeat(address, credentials, id)).error, 'forbidden', id);
      }
    });

    it('a worker without TLS is never ready, and its error names the TLS setting', async () => {
      const address = ['--worker-coordinator-address', network.ready.coordinator_grpc as string];
      const limits = ['--worker-register-retries', '1', '--worker-concurrency', '1', '--metrics-port', '0'];
      const { code, stdout } = await zkraft([
        'worker',
        '--json',
        '--data-dir',
        join(dir, 'plain'),
        ...address,
        ...limits,
      ]);
      assert.equal(code, 4, stdout);
      assert.match(stdout, /"event":"started".*does not use TLS.*tls\.ca_file/s);
      assert.doesNotMatch(stdout, /"event":"ready"/);
    });
  });

  describe('settings validation', () => {
    const launchers = { server: launchGateway, coordinator: launchCoordinator, worker: launchWorker };
    const assertRejected = (
      service: keyof typeof launchers,
      settings: Record<string, string>,
      field: string,
      names: RegExp,
    ) =>
      assert.rejects(
        launchers[service](loadConfig({ flags: settings }), { logger: silentLogger } as never),
        (thrown) =>
          thrown instanceof ZkraftError &&
          thrown.code === 'config_invalid' &&
          thrown.field === field &&
          names.test(thrown.message),
      );

    it('a service fails to start if its TLS settings are incomplete, and the error names the missing setting', async () => {
      for (const service of ['server', 'coordinator'] as const) {
        await assertRejected(service, { 'tls-cert-file': server.cert }, 'tls.key_file', /set both or neither/);
        await assertRejected(service, { 'tls-key-file': server.key }, 'tls.cert_file', /set both or neither/);
      }
      const pair = { 'tls-cert-file': worker.cert, 'tls-key-file': worker.key };
      await assertRejected('worker', pair, 'tls.ca_file', /CA that signed the coordinator/);
      const clientCaOnly = { 'tls-ca-file': trustedCa.cert };
      await assertRejected('coordinator', clientCaOnly, 'tls.cert_file', /requires TLS/);
    });

    it('a service fails to start if a TLS file is missing, malformed or mismatched, and the error names the setting for that file', async () => {
      const empty = join(dir, 'empty');
      writeFileSync(empty, '');
      const pair = (cert: string, key: string) => ({ 'tls-cert-file': cert, 'tls-key-file': key });
      await assertRejected('server', pair(join(dir, 'none'), server.key), 'tls.cert_file', /cannot be read/);
      await assertRejected('server', pair(server.cert, join(dir, 'none')), 'tls.key_file', /cannot be read/);
      await assertRejected('server', pair(empty, server.key), 'tls.cert_file', /not contain a PEM certificate/);
      await assertRejected('server', pair(server.key, server.cert), 'tls.cert_file', /not contain a PEM certificate/);
      await assertRejected(
        'server',
        pair(server.cert, empty),
        'tls.key_file',
        /not contain an unencrypted PEM private key/,
      );
      await assertRejected('server', pair(server.cert, worker.key), 'tls.key_file', /not the key of the certificate/);
      await assertRejected('worker', { 'tls-ca-file': server.key }, 'tls.ca_file', /not contain a PEM certificate/);
    });
  });
});
