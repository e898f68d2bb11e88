/** A database with a published circuit, and the columns that give inserted tasks a real proof of it. */
import { after } from 'node:test';
import { Client as Pg } from 'pg';
import { publishCircuit } from '../../src/prover/internal.ts';
import { DEPTH, makeProofs } from '../coordinator/fixture.ts';
import { openTestStore } from '../store/support.ts';
import { startTestPostgres } from '../support/postgres.ts';

export const CIRCUIT = `merkle-${DEPTH}`;

export async function exportFixture() {
  const [postgres, proofs] = await Promise.all([startTestPostgres(), makeProofs()]);
  const connectionString = await postgres.createDatabase();
  const store = await openTestStore({ connectionString });
  const pg = await new Pg({ connectionString }).connect();
  after(async () => {
    await Promise.all([pg.end(), store.close(), proofs.close()]);
    await postgres.stop();
  });
  await publishCircuit(proofs.artifacts, store.artifacts, CIRCUIT);
  const bytes = (...parts: Uint8Array[]): string => `'\\x${Buffer.concat(parts).toString('hex')}'::bytea`;
  const proved = {
    circuit_id: `'${CIRCUIT}'`,
    circuit_digest: `'\\x${proofs.circuitDigest}'::bytea`,
    payload: `'${JSON.stringify(proofs.payload)}'`,
    proof: bytes(proofs.proof),
    public_signals: bytes(...proofs.signals),
  };
  return { connectionString, store, pg, proofs, proved };
}
