/** Parses the rows that a user types or pastes, for the command line and the console. Errors quote no value. */

import { parseTreeValue } from '../core/checksum.ts';
import type { ErrorCode } from '../core/error-table.ts';
import { ZkraftError } from '../core/errors.ts';
import { POSEIDON_INPUTS_MAX } from '../core/poseidon.ts';
import { explainCell } from './cell-values.ts';
import { DELIMITERS, splitRecords, unquote } from './delimited.ts';
import { numeralOf } from './json-layouts.ts';

/** Splits a line of a CSV file or a JSON array. Spaces separate values only if nothing else does. */
async function cellsOf(text: string): Promise<string[]> {
  const line = text.trim().replace(/^\[(.*)\],?$/s, '$1');
  const delimiter = DELIMITERS.find((candidate) => unquote(line.trim()).includes(candidate)) ?? ',';
  // Broken quotes stay in the cells.
  const [split = line.split(delimiter)] = await splitRecords([line.trim()], delimiter);
  const cells = split.map((cell) => cell.trim());
  return cells.length > 1 ? cells : line.includes('"') ? [cells[0] ?? ''] : line.split(/ +/);
}

function parseCell(cell: string, name: string, code: ErrorCode): bigint {
  try {
    return parseTreeValue(numeralOf(cell), name, code);
  } catch (thrown) {
    const { problem, remedy } = explainCell(thrown, cell, name);
    throw new ZkraftError(code, problem, { field: name, remedy });
  }
}

/**
 * Returns the values of a row whose hash is a leaf. They may be separated by commas, semicolons, tabs or spaces, and be in
 * quotes. Rejects with `invalid_leaf`, in which the row is called `name`.
 */
export async function parsePastedRow(text: string, name: string): Promise<bigint[]> {
  if (/[\r\n]/.test(text.trim())) {
    throw new ZkraftError('invalid_leaf', `${name} has several lines`, { field: name, remedy: 'give one row' });
  }
  const cells = await cellsOf(text);
  if (cells.length > POSEIDON_INPUTS_MAX) {
    const message = `${name} has ${cells.length} values, but a row has at most ${POSEIDON_INPUTS_MAX}`;
    throw new ZkraftError('invalid_leaf', message, { field: name });
  }
  return cells.map((cell, i) => parseCell(cell, `value ${i + 1} of ${name}`, 'invalid_leaf'));
}

/** Returns the leaf or the key on a line. Rejects with `invalid_leaf` or `invalid_entry`, also if the line has several values. */
export async function parsePastedValue(text: string, name: string, noun: 'leaf' | 'key'): Promise<bigint> {
  const code = noun === 'key' ? 'invalid_entry' : 'invalid_leaf';
  const cells = await cellsOf(text);
  if (cells.length === 1) return parseCell(cells[0] as string, name, code);
  const remedy = `give one ${noun} on each line, without other columns`;
  throw new ZkraftError(code, `${name} has ${cells.length} values`, { field: name, remedy });
}
