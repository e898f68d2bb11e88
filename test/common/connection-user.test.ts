/** Tests the lookup of a connection's user in tables as Linux writes them on a little-endian machine. */
import assert from 'node:assert/strict';
import { endianness } from 'node:os';
import { describe, it } from 'node:test';
import { setImmediate as tick } from 'node:timers/promises';
import { SocketTables } from '../../src/common/index.ts';

const SERVER = '0100007F:1F90';
const CLIENT = '0100007F:C350';
const CONNECTION = { localAddress: '127.0.0.1', localPort: 8080, remoteAddress: '127.0.0.1', remotePort: 50_000 };

const row = (local: string, remote: string, user: number, state = '01', inode = 4711): string =>
  `  12: ${local} ${remote} ${state} 00000000:00000000 00:00000000 00000000 ${String(user).padStart(5)}        0 ${inode} 1 0000000071f60523 20 0 0 10 -1   \n`;

const userIn = (tables: { tcp?: string; tcp6?: string }, connection = CONNECTION) =>
  new SocketTables(async (name) => tables[name] ?? Promise.reject(new Error('ENOENT'))).userOf(connection);

describe('the user of a connection', { skip: endianness() !== 'LE' }, () => {
  it("is that of the client's row, which has both addresses and both ports", async () => {
    const others = [
      row(SERVER, CLIENT, 1),
      row('0200007F:C350', SERVER, 2),
      row(CLIENT, '0200007F:1F90', 3),
      row(CLIENT, '0100007F:1F91', 4),
    ].join('');
    assert.equal(await userIn({ tcp: others + row(CLIENT, SERVER, 100_000) }), 100_000);
    assert.equal(await userIn({ tcp: others }), undefined);
  });

  it('is unknown if the client has closed its socket, which is then listed as the socket of root', async () => {
    assert.equal(await userIn({ tcp: row(CLIENT, SERVER, 0, '01', 0) }), undefined);
    assert.equal(await userIn({ tcp: row(CLIENT, SERVER, 0, '05') }), undefined);
  });

  it('is unknown without a table, and for a client beyond loopback', async () => {
    assert.equal(await userIn({}), undefined);
    const remote = { ...CONNECTION, remoteAddress: '192.0.2.1' };
    assert.equal(await userIn({ tcp: row('010200C0:C350', SERVER, 0) }, remote), undefined);
  });

  it('is found for an IPv6 socket, also if it connects to an IPv4 address', async () => {
    const [mapped, loopback] = ['0000000000000000FFFF0000', '00000000000000000000000001000000'];
    const tcp6 = row(mapped + CLIENT, mapped + SERVER, 7) + row(`${loopback}:C350`, `${loopback}:1F90`, 8);
    assert.equal(await userIn({ tcp: '', tcp6 }), 7);
    assert.equal(await userIn({ tcp6 }, { ...CONNECTION, localAddress: '::1', remoteAddress: '::1' }), 8);
    const dualStack = { ...CONNECTION, localAddress: '::ffff:127.0.0.1', remoteAddress: '::ffff:127.0.0.1' };
    assert.equal(await userIn({ tcp: row(CLIENT, SERVER, 9) }, dualStack), 9);
  });

  it('is found if one reading skips its row', async () => {
    const readings = ['', row(CLIENT, SERVER, 7)];
    assert.equal(
      await new SocketTables(async (name) => (name === 'tcp' && readings.shift()) || '').userOf(CONNECTION),
      7,
    );
  });

  it('is looked up in a reading that starts later, which all waiting connections share', async () => {
    const readings: ((text: string) => void)[] = [];
    const tables = new SocketTables(() => new Promise((resolve) => readings.push(resolve)));
    const first = tables.userOf(CONNECTION);
    await tick();
    const later = Promise.all(Array.from({ length: 50 }, () => tables.userOf(CONNECTION)));
    await tick();
    assert.equal(readings.length, 1);
    readings[0]?.(row(CLIENT, SERVER, 7));
    assert.equal(await first, 7);
    await tick();
    readings[1]?.(row(CLIENT, SERVER, 8));
    assert.deepEqual(new Set(await later), new Set([8]));
    assert.equal(readings.length, 2);
  });
});
