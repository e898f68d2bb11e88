/** A PostgreSQL primary with a streaming standby. The two servers swap roles at each failover. */
import { execFile } from 'node:child_process';
import { rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describePostgresBinaries } from '../../../src/dev/postgres/index.ts';
import { until } from '../polling.ts';
import { execute } from '../postgres.ts';
import { type Component, PostgresComponent } from './components.ts';
import { send } from './process.ts';

const socketDirOf = ({ connectionString }: PostgresComponent): string =>
  new URLSearchParams(connectionString.split('?')[1]).get('host') ?? '';

/**
 * As a component, this is the primary: `kill` and `pause` leave the standby running, and `start` restarts the same
 * server. Replication is synchronous, so commits wait while there is no standby.
 */
export class ReplicatedPostgres implements Component {
  readonly name = 'postgres';
  readonly startRetries = 0;
  /** A multi-host URL of both servers, which stays the same across failovers. Set by the first `start`. */
  url = '';
  primary: PostgresComponent;
  /** The standby or, between `promote` and `rebuildStandby`, the former primary. */
  standby: PostgresComponent;
  readonly #dir: string;
  readonly #closed: AbortSignal;

  /** Aborting `closed` kills the standby, cancels a start that is in progress, and prevents later ones. */
  constructor(dir: string, closed: AbortSignal) {
    this.#dir = dir;
    this.#closed = closed;
    this.primary = new PostgresComponent(join(dir, 'a'), closed);
    this.standby = new PostgresComponent(join(dir, 'b'), closed);
  }

  get isRunning(): boolean {
    return this.primary.isRunning;
  }

  /** The URL of the current primary alone. */
  get connectionString(): string {
    return this.primary.connectionString;
  }

  get dataDir(): string {
    return this.primary.dataDir;
  }

  async start(): Promise<void> {
    if (this.url !== '') {
      await Promise.all([this.primary.start(), this.standby.isRunning || this.standby.start()]);
      return;
    }
    // The standby's first start only allocates its directories.
    await Promise.all([this.primary.start(), this.standby.start()]);
    const hosts = [this.primary, this.standby].map((server) => encodeURIComponent(socketDirOf(server)));
    this.url = `postgresql://zkraft@${hosts.join()}/zkraft?target_session_attrs=read-write`;
    // The standby inherits these settings.
    await this.#configure({ wal_keep_size: '256MB', wal_retrieve_retry_interval: '100ms' });
    await this.setSynchronous(true);
    await this.rebuildStandby();
  }

  /** Kills the primary, promotes the standby, and rebuilds the former primary as the new standby. */
  async failOver(): Promise<void> {
    await this.primary.kill();
    await this.promote();
    await this.rebuildStandby();
  }

  /** Promotes the standby, whatever the state of the primary. */
  async promote(): Promise<void> {
    await execute(this.standby.connectionString, 'SELECT pg_promote()');
    [this.primary, this.standby] = [this.standby, this.primary];
  }

  /** Replaces the standby with a new copy of the primary, and waits until it streams. */
  async rebuildStandby(): Promise<void> {
    await this.standby.kill();
    const { uid, gid } = statSync(this.dataDir);
    const binaries = await describePostgresBinaries({ dir: join(this.#dir, 'a') });
    rmSync(this.standby.dataDir, { recursive: true, force: true });
    const source = [`--host=${socketDirOf(this.primary)}`, '--port=5432', '--username=zkraft'];
    await promisify(execFile)(
      join(binaries?.source ?? '', 'pg_basebackup'),
      [...source, `--pgdata=${this.standby.dataDir}`, '--write-recovery-conf', '--checkpoint=fast', '--no-sync'],
      { cwd: '/', env: {}, signal: this.#closed, ...(process.getuid?.() === 0 && { uid, gid }) },
    );
    await this.standby.start();
    await until(async () => (await this.#senders()).length > 0, 'the standby streams');
  }

  /** Chooses between synchronous and asynchronous replication. Asynchronous replication releases waiting commits. */
  async setSynchronous(synchronous: boolean): Promise<void> {
    await this.#configure({ synchronous_standby_names: synchronous ? '*' : '' });
  }

  /**
   * Stops the primary from sending WAL, and returns a function that resumes it. Without this, even an asynchronous
   * standby on the same machine has almost every commit when the primary dies.
   */
  async holdReplication(): Promise<() => void> {
    const senders = await this.#senders();
    for (const { pid } of senders) send(pid, 'SIGSTOP');
    return () => {
      for (const { pid } of senders) send(pid, 'SIGCONT');
    };
  }

  async kill(): Promise<void> {
    await Promise.all([this.primary.kill(), this.#closed.aborted && this.standby.kill()]);
  }

  pause(): void {
    this.primary.pause();
  }

  resume(): void {
    this.primary.resume();
  }

  /** Stops both servers. */
  async stop(): Promise<void> {
    await this.primary.stop();
    await this.standby.stop();
  }

  /** Deletes the data of both stopped servers. */
  async remove(): Promise<void> {
    await Promise.all([this.primary.remove(), this.standby.remove()]);
  }

  #senders(): Promise<{ pid: number }[]> {
    return execute(
      this.connectionString,
      `SELECT pid FROM pg_stat_replication WHERE state = 'streaming' AND application_name = 'walreceiver'`,
    );
  }

  async #configure(settings: Readonly<Record<string, string>>): Promise<void> {
    for (const [name, value] of Object.entries(settings)) {
      await execute(this.connectionString, `ALTER SYSTEM SET ${name} = '${value}'`);
    }
    await execute(this.connectionString, 'SELECT pg_reload_conf()');
  }
}
