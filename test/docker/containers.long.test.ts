/** Runs the Compose services in emulated containers (see containers.ts), which need no container tools. */
import assert from 'node:assert/strict';
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { composeSuite } from './compose-suite.ts';
import { type Machine, makeMachine, startContainer } from './containers.ts';
import { makeSecrets } from './settings.ts';

describe('Compose services in emulated containers', () => {
  let machine: Machine;

  composeSuite(() => {
    machine = makeMachine();
    makeSecrets(machine.secrets);
    return {
      secrets: machine.secrets,
      hostOf: () => '127.0.0.1',
      start: (options) => startContainer(machine, options),
      volumePath: (name) => join(machine.dir, 'volumes', name),
      remove: () => rmSync(machine.dir, { recursive: true, force: true }),
    };
  });

  it('the services write nothing outside their volumes, and the setup job leaves no temporary files', () => {
    assert.deepEqual(readdirSync(machine.dir).sort(), ['made-secrets', 'node', 'run', 'tree', 'volumes']);
    assert.deepEqual(
      readdirSync(machine.tree).filter((name) => name.startsWith('.')),
      [],
    );
    assert.deepEqual(readdirSync(join(machine.dir, 'run', 'setup', 'tmp')), []);
  });
});
