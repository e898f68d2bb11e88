/**
 * Recognizes the release that created a database, by the checksum of its first migration.
 *
 * A database begins with `0001_initial_schema`, as in 1.0.0-rc.4, or with the different schema that 1.0.0-rc.3 numbered 3.
 * Migration 4 leaves both in the same state. Any other beginning is from a build that was never released.
 */
import { readFileSync } from 'node:fs';
import { ZkraftError } from '../../common/index.ts';
import { onlyRow, type Run, sql } from '../sql.ts';
import { type Migration, SQL_DIR } from './files.ts';

type Checksummed = Pick<Migration, 'checksum'>;

const RC3_CHECKSUM = '67913b2d1e806839f4cf2735123a13d27a651782ce00af0603e32b730fee1498';

export const UNRELEASED =
  'was created by an old, unreleased build of zkraft, and only the data of 1.0.0-rc.3 and later releases can be migrated';

/** Returns whether a release has created the database whose first migration is `first`. */
export const isReleased = (first: Checksummed, migrations: readonly Migration[]): boolean =>
  first.checksum === RC3_CHECKSUM || first.checksum === migrations[0]?.checksum;

/** Rejects with `schema_outdated` if the database has the data of an unreleased build. */
export async function checkOrigin(
  run: Run,
  [first]: readonly Checksummed[],
  migrations: readonly Migration[],
): Promise<void> {
  if (first === undefined ? !(await hasPublicTables(run)) : isReleased(first, migrations)) return;
  throw new ZkraftError('schema_outdated', `the database ${UNRELEASED}. Nothing was changed`, {
    field: 'database',
    remedy: 'use the build that created it, or start a new network with an empty database and empty Raft directories',
  });
}

/** The earliest builds kept their tables in the schema `public`, with one of these functions. */
async function hasPublicTables(run: Run): Promise<boolean> {
  const rows = await run(sql<{ found: boolean }>`
    SELECT EXISTS (SELECT FROM pg_proc WHERE proname IN ('zkraft_task_change', 'zkraft_check_task_update')
      AND pronamespace = to_regnamespace('public')) AS found`);
  return onlyRow(rows).found;
}

/**
 * Returns the migrations for a database whose first migration is `first`. For rc.3, the second one begins with the
 * conversion of its schema, after which no earlier release can use the database.
 */
export function migrationsAfter(
  first: Checksummed | undefined,
  migrations: readonly Migration[],
): readonly Migration[] {
  if (first?.checksum !== RC3_CHECKSUM) return migrations;
  const conversion = readFileSync(`${SQL_DIR}/0003_from_rc3.sql`, 'utf8');
  return migrations.map((migration, i) =>
    i === 1 ? { ...migration, up: conversion + migration.up, compatibleFrom: migration.version } : migration,
  );
}
