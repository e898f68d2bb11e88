import assert from 'node:assert/strict';
import { test } from 'node:test';
import { pino } from 'pino';
import { ZkraftError } from '../../src/common/index.ts';
import { loadConfig } from '../../src/config/index.ts';
import { type GatewayOptions, withDefaults } from '../../src/gateway/options.ts';
import { COORDINATOR_FILES } from '../../src/launch/coordinator.ts';
import { GATEWAY_FILES } from '../../src/launch/gateway.ts';
import { fitConnections, type ServiceFiles } from '../../src/launch/open-files.ts';

function fitted(services: readonly ServiceFiles[], limit: number, env: Record<string, string> = {}) {
  const warnings: string[] = [];
  const logger = pino({ level: 'warn' }, { write: (line) => warnings.push(JSON.parse(line).msg) });
  return { connections: fitConnections(services, loadConfig({ env }), logger, { limit }), warnings };
}

for (const services of [[GATEWAY_FILES], [COORDINATOR_FILES], [GATEWAY_FILES, COORDINATOR_FILES]]) {
  test(`the limits that the warning and the error name are sufficient: ${services.map(({ name }) => name)}`, () => {
    const [warning = ''] = fitted(services, 1_024).warnings;
    const advised = Number(/limit of 1024 open files.*at least (\d+)/.exec(warning)?.[1]);
    assert.deepEqual(fitted(services, advised), { connections: 4_096, warnings: [] });
    let least = 0;
    assert.throws(
      () => fitted(services, 200),
      (thrown) => {
        least = Number(/limited to 200 open files.*fewer than (\d+)/.exec(String(thrown))?.[1]);
        return ZkraftError.from(thrown).code === 'config_invalid';
      },
    );
    assert.equal(fitted(services, least).connections, 64);
    assert.throws(() => fitted(services, least - 1), { code: 'config_invalid' });
    assert.deepEqual(fitted(services, Number.POSITIVE_INFINITY), {
      connections: Number.POSITIVE_INFINITY,
      warnings: [],
    });
  });
}

test('the worker of zkraft dev reduces the connections, but its estimate never prevents the start', () => {
  const connectionsBeside = (otherFiles: number) =>
    fitConnections([GATEWAY_FILES, COORDINATOR_FILES], loadConfig(), pino({ level: 'silent' }), {
      limit: 1_024,
      otherFiles,
    });
  assert.equal(connectionsBeside(0) - connectionsBeside(200), 100);
  assert.equal(connectionsBeside(1_000), 64);
});

test('connections to the database and to S3 are reserved first', () => {
  const connectionsWith = (env: Record<string, string>) => fitted([GATEWAY_FILES], 1_024, env).connections;
  assert.equal(connectionsWith({}) - connectionsWith({ ZKRAFT_DATABASE_MAX_OPEN_CONNS: '125' }), 100);
  assert.equal(connectionsWith({}) - connectionsWith({ ZKRAFT_S3_BUCKET: 'keys' }), 256);
});

test("a gateway's requests and long polls shrink with its connections, and never grow", () => {
  const limitsFor = (available: number) => {
    const { connectionsMax, requestsMax, longPollsMax } = withDefaults({
      connectionsMax: available,
      authentication: { mode: 'none' },
    } as GatewayOptions);
    return [connectionsMax, requestsMax, longPollsMax];
  };
  assert.deepEqual(limitsFor(801), [800, 400, 200]);
  assert.deepEqual(limitsFor(1_000_000), [4_096, 2_048, 1_000]);
});
