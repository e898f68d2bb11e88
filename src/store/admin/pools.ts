/** The pools of workers, and the pools that owners have given their circuits. See "Pools" in docs/design/coordinator.md. */
import { ZkraftError } from '../../common/index.ts';
import { type AuditContext, auditChanged } from '../audit.ts';
import type { Database } from '../database.ts';
import { onlyRow, param, type Sql, sql } from '../sql.ts';
import { hasDedicatedWorkers } from './owners.ts';

export interface StoredPool {
  readonly name: string;
  /** Whether the pool serves all owners without dedicated workers, in addition to `owners`. */
  readonly is_shared: boolean;
  readonly owners: readonly string[];
}

/** What decides the pool of an owner's new tasks. */
export interface OwnerPools {
  /** The pools that can serve the owner. */
  readonly usable: ReadonlySet<string>;
  /** The pools that the owner has given to circuits, by circuit ID. */
  readonly ofCircuits: ReadonlyMap<string, string>;
}

/** Returns a query for the names of the pools that can serve an owner. */
export const poolsServing = (owner: Sql): Sql => sql`
  SELECT name FROM pools WHERE ${owner} = ANY(pools.owners) OR (is_shared AND NOT ${hasDedicatedWorkers(owner)})`;

/** Returns a statement that adds or updates pools, if `condition` holds. */
export const storePools = (pools: readonly StoredPool[], condition: Sql): Sql => sql`
  INSERT INTO pools SELECT * FROM jsonb_populate_recordset(NULL::pools, ${JSON.stringify(pools)}) WHERE ${condition}
  ON CONFLICT (name) DO UPDATE SET is_shared = excluded.is_shared, owners = excluded.owners
  WHERE (pools.is_shared, pools.owners) <> (excluded.is_shared, excluded.owners)`;

/** Creates the error for a pool that an owner cannot use. It does not reveal whether the pool serves other owners. */
export const poolNotFound = (origin: string, remedy: string): ZkraftError =>
  new ZkraftError('pool_not_found', `${origin} does not exist, or cannot serve this owner`, { field: 'pool', remedy });

export class PoolStore {
  readonly #database: Database;

  constructor(database: Database) {
    this.#database = database;
  }

  async ofOwner(owner: string): Promise<OwnerPools> {
    const name = sql`${param(owner)}::text`;
    const read = sql<{ usable: string[]; circuits: [string, string][] | null }>`
      SELECT ARRAY(${poolsServing(name)} ORDER BY name) AS usable,
        (SELECT array_agg(ARRAY[circuit_id, pool]) FROM circuit_pools WHERE owner = ${name}) AS circuits`;
    const { usable, circuits } = onlyRow(await this.#database.query("reading an owner's pools", read));
    return { usable: new Set(usable), ofCircuits: new Map(circuits) };
  }

  /** Sets or, with null, clears the pool of an owner's later tasks for a circuit. */
  async setForCircuit(owner: string, circuitId: string, pool: string | null, by: AuditContext): Promise<void> {
    const change =
      pool === null
        ? sql`DELETE FROM circuit_pools WHERE owner = ${owner} AND circuit_id = ${circuitId}`
        : sql`INSERT INTO circuit_pools VALUES (${owner}, ${circuitId}, ${pool})
              ON CONFLICT (owner, circuit_id) DO UPDATE SET pool = excluded.pool WHERE circuit_pools.pool <> excluded.pool`;
    const detail = sql`${JSON.stringify({ pool })}::jsonb`;
    await this.#database.query(
      "setting a circuit's pool",
      sql`WITH changed AS (${change} RETURNING owner || '/' || circuit_id AS id) ${auditChanged(sql`changed`, by, 'circuit.set_pool', detail)}`,
    );
  }

  async names(): Promise<string[]> {
    const rows = await this.#database.query('listing pools', sql<StoredPool>`SELECT name FROM pools ORDER BY name`);
    return rows.map(({ name }) => name);
  }

  /** Removes a pool, and returns false if it does not exist. Rejects with `pool_in_use` while it has unfinished tasks. */
  async remove(name: string): Promise<boolean> {
    const removal = sql<{ tasks: number; is_removed: boolean }>`
      WITH unfinished AS (SELECT coalesce(sum(pending + running), 0)::int AS tasks FROM task_counts WHERE pool = ${name}),
        removed AS (DELETE FROM pools USING unfinished WHERE name = ${name} AND tasks = 0 RETURNING name)
      SELECT tasks, EXISTS (TABLE removed) AS is_removed FROM unfinished`;
    const { tasks, is_removed: isRemoved } = onlyRow(await this.#database.query('removing a pool', removal));
    if (tasks === 0) return isRemoved;
    throw new ZkraftError('pool_in_use', `the pool ${name} has unfinished tasks (${tasks})`, {
      remedy: 'give the pool a worker until they have finished, or cancel them',
    });
  }
}
