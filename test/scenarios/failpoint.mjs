/**
 * A module preloaded into coordinators (`NODE_OPTIONS=--import`) that pauses a coordinator in the middle of writing a
 * task completion to PostgreSQL. The pause simulates a long scheduling delay or a suspended virtual machine.
 *
 * To arm a failpoint, write its name to the file named by SCENARIO_FAILPOINT. On reaching the failpoint, the process
 * renames the file to `<file>.reached` and sends itself SIGSTOP.
 * - `before-write`: the completion is committed in Raft, but the statement has not been sent.
 * - `in-transaction`: the statement has run and holds its row locks, but the Sync message that commits the implicit
 *   transaction has not been sent.
 */
import { readFileSync, renameSync } from 'node:fs';
import pg from 'pg';

const file = process.env.SCENARIO_FAILPOINT;
const PROJECT = /^\s*WITH moved AS \(\s*UPDATE cluster SET cursor/;
/** Time to block after sending SIGSTOP, because signal delivery can be asynchronous. */
const STOPS_WITHIN_MS = 100;

const held = Symbol('delay the next Sync message');
const { query } = pg.Client.prototype;
const { sync } = pg.Connection.prototype;

function armedFor() {
  try {
    return file && readFileSync(file, 'utf8').trim();
  } catch {
    return undefined;
  }
}

function stop() {
  renameSync(file, `${file}.reached`);
  process.kill(process.pid, 'SIGSTOP');
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, STOPS_WITHIN_MS);
}

/** Returns whether a query writes Raft state changes to PostgreSQL and those changes include a task completion. */
const writesCompletion = ({ text, values = [] }) =>
  typeof text === 'string' && PROJECT.test(text) && values.some((value) => /\bcompleted\b/.test(String(value)));

pg.Client.prototype.query = function (text, values, ...more) {
  if (writesCompletion(typeof text === 'object' ? text : { text, values })) {
    const point = armedFor();
    if (point === 'before-write') stop();
    if (point === 'in-transaction') this.connection[held] = true;
  }
  return query.call(this, text, values, ...more);
};

pg.Connection.prototype.sync = function () {
  if (!this[held]) return sync.call(this);
  this[held] = false;
  this.once('commandComplete', () => {
    stop();
    sync.call(this);
  });
  // Send Flush in place of Sync, so that PostgreSQL returns the statement's result without committing.
  this.flush();
};
