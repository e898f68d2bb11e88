/**
 * Resource exhaustion attacks on the coordinator's gRPC port. The coordinator must keep serving an honest worker, with
 * bounded memory and a responsive event loop.
 */
import assert from 'node:assert/strict';
import { connect } from 'node:net';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  type CoordinatorFixture,
  flood,
  forgedLease,
  type HonestWorker,
  newKey,
  underAttack as runUnderAttack,
  startCoordinatorFixture,
} from './coordinator-fixture.ts';

let fixture: CoordinatorFixture;
let honest: HonestWorker;
before(async () => {
  fixture = await startCoordinatorFixture({ 'coordinator.heartbeat_timeout': 15_000 });
  honest = await fixture.honest('honest');
});
after(async () => {
  honest?.stop();
  await fixture?.close();
});

const underAttack = (attack: () => Promise<void>) => runUnderAttack(fixture, honest, attack);

describe('RPC floods against the coordinator', () => {
  it('during a flood of 10,000 calls, the coordinator rejects every forged report and the calls beyond the rate limit', async () => {
    const flooder = fixture.worker('flooder', newKey());
    await flooder.register();
    const { proof, signals } = fixture.proofs.login;
    await underAttack(async () => {
      const count = 10_000;
      const responses = await flood(count, async (n) => {
        const lease = forgedLease(n, 'flooder');
        if (n % 4 === 0) return await flooder.heartbeat();
        if (n % 4 === 1) return await flooder.start(lease);
        if (n % 4 === 2) return await flooder.fail(lease, 'wrong_path');
        return await flooder.complete(lease, proof, signals);
      });
      assert.deepEqual(Object.keys(responses).sort(), ['ok', 'overloaded', 'stale_lease']);
      assert.ok((responses.ok ?? 0) <= count / 4, 'only heartbeats succeed');
    });
    flooder.disconnect();
  });

  it('heartbeats that list 1,000 leases or toggle draining do not disrupt an honest worker', async () => {
    const flooder = fixture.worker('drainer', newKey());
    await flooder.register();
    const many = Array.from({ length: 1_000 }, (_, n) => forgedLease(n, 'drainer'));
    await underAttack(async () => {
      assert.deepEqual(await flood(40, async () => assert.equal((await flooder.heartbeat(many)).drop.length, 1_000)), {
        ok: 40,
      });
      const responses = await flood(500, async (n) => await flooder.heartbeat([], n % 2 === 0));
      // Only the calls that arrive before the first change is committed use up Raft entries.
      const { ok = 0, overloaded = 0 } = responses;
      assert.ok(ok + overloaded === 500 && ok > 250, JSON.stringify(responses));
    });
    flooder.disconnect();
  });

  it('the coordinator removes silent workers after a flood of 500 registrations', async () => {
    await underAttack(async () => {
      const clients = Array.from({ length: 20 }, (_, sender) => fixture.worker(`sender-${sender}`, newKey()));
      const responses = await flood(500, async (n) => await clients[n % 20]?.register({ workerId: `guest-${n}` }));
      assert.deepEqual(responses, { ok: 500 });
      for (const client of clients) client.disconnect();
    });
    const workers = async () =>
      (JSON.parse((await fixture.http('/health')).text) as { workers: { total: number } }).workers;
    while ((await workers()).total > 10) await sleep(200);
  });

  it('when a worker opens 500 task streams, the coordinator closes all but one', async () => {
    const flooder = fixture.worker('streamer', newKey());
    flooder.draining = true;
    await flooder.join(1);
    await flooder.drain();
    await underAttack(async () => {
      const streams = Array.from({ length: 500 }, () => flooder.secondStream());
      const ended = { count: 0 };
      for (const stream of streams) void stream.ended.then(() => ended.count++);
      while (ended.count < 499) await sleep(50);
      assert.equal(ended.count, 499);
      for (const stream of streams) stream.cancel();
    });
    flooder.disconnect();
  });

  it('concurrent downloads above the per-worker limit are rejected with overloaded', async () => {
    const flooder = fixture.worker('downloader', newKey());
    await flooder.register();
    const digest = Buffer.from(fixture.zkeyDigest, 'hex');
    await underAttack(async () => {
      const responses = await flood(200, async () => await flooder.fetch(digest));
      assert.deepEqual(Object.keys(responses).sort(), ['ok', 'overloaded']);
      assert.ok((responses.ok ?? 0) >= 8, `${responses.ok} downloads succeeded`);
    });
    flooder.disconnect();
  });

  it('messages of 2 to 8 MiB are rejected with body_too_large', async () => {
    const flooder = fixture.worker('large', newKey());
    await flooder.register();
    await underAttack(async () => {
      for (const mib of [2, 4, 8]) {
        await assert.rejects(flooder.complete(forgedLease(1, 'large'), new Uint8Array(mib * 2 ** 20), []), {
          code: 'body_too_large',
        });
      }
      const lease = { ...forgedLease(1, 'large'), taskId: 'x'.repeat(900_000) };
      await assert.rejects(flooder.start(lease), /deserializing/);
    });
    flooder.disconnect();
  });
});

describe('protocol attacks on the gRPC port', () => {
  const PREFACE = 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n';
  const frame = (type: number, flags: number, stream: number, payload: Uint8Array): Buffer => {
    const head = Buffer.alloc(9);
    head.writeUIntBE(payload.length, 0, 3);
    head.writeUInt8(type, 3);
    head.writeUInt8(flags, 4);
    head.writeUInt32BE(stream, 5);
    return Buffer.concat([head, payload]);
  };
  const SETTINGS = frame(4, 0, 0, new Uint8Array());
  const garbage: [string, readonly Uint8Array[]][] = [
    ['garbage bytes', [Buffer.alloc(65_536, 7)]],
    ['an HTTP/1.1 request', [Buffer.from('GET / HTTP/1.1\r\nHost: x\r\n\r\n')]],
    ['a partial TLS handshake', [Buffer.from([0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3])]],
    [
      'a frame header that declares 16 MB',
      [Buffer.from(PREFACE), SETTINGS, Buffer.from([0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 1])],
    ],
    ['an invalid HPACK block', [Buffer.from(PREFACE), SETTINGS, frame(1, 4, 1, Buffer.alloc(200, 0xff))]],
    [
      '2,000 rapid stream resets',
      [
        Buffer.from(PREFACE),
        SETTINGS,
        ...Array.from({ length: 2_000 }, (_, n) =>
          Buffer.concat([
            frame(1, 4, 2 * n + 1, Buffer.from([0x83, 0x86, 0x84, 0x41, 0x01, 0x78])),
            frame(3, 0, 2 * n + 1, Buffer.from([0, 0, 0, 8])),
          ]),
        ),
      ],
    ],
    [
      '10,000 SETTINGS and PING frames',
      [
        Buffer.from(PREFACE),
        ...Array.from({ length: 10_000 }, (_, n) => (n % 2 === 0 ? SETTINGS : frame(6, 0, 0, Buffer.alloc(8)))),
      ],
    ],
  ];

  for (const [name, pieces] of garbage) {
    it(`sending ${name} on 20 connections does not disrupt an honest worker`, async () => {
      await underAttack(async () => {
        const sockets = Array.from({ length: 20 }, () => {
          const socket = connect(fixture.target.ports.grpc ?? 0, '127.0.0.1');
          socket.on('error', () => {});
          socket.on('data', () => {});
          for (const piece of pieces) socket.write(piece);
          return socket;
        });
        await sleep(500);
        for (const socket of sockets) socket.destroy();
      });
    });
  }

  it('500 idle connections do not prevent a new worker from registering', async () => {
    await underAttack(async () => {
      const sockets = Array.from({ length: 500 }, () => connect(fixture.target.ports.grpc ?? 0, '127.0.0.1'));
      for (const socket of sockets) socket.on('error', () => {});
      await sleep(300);
      const late = fixture.worker('late', newKey());
      await late.register();
      await late.heartbeat();
      late.disconnect();
      for (const socket of sockets) socket.destroy();
    });
  });
});
