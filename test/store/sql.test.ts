import assert from 'node:assert/strict';
import { test } from 'node:test';
import { compile, joinSql, param, raw, sql } from '../../src/store/sql.ts';

test('values become parameters, also inside fragments, and never change the text', () => {
  const find = (owner: string, status: string) => {
    const conditions = joinSql([sql`owner = ${owner}`, sql`status = ${status}`], ' AND ');
    return compile(sql`SELECT FROM tasks WHERE ${conditions} LIMIT ${raw(5)}`);
  };
  const text = 'SELECT FROM tasks WHERE owner = $1 AND status = $2 LIMIT 5';
  assert.deepEqual(find("' OR true --", 'failed'), { text, values: ["' OR true --", 'failed'] });
  assert.deepEqual(find('failed', 'failed'), { text, values: ['failed', 'failed'] });
});

test('all uses of a marked value are one parameter, whose number depends on the statement', () => {
  const owner = param('alice');
  const condition = sql`(${owner}::text IS NULL OR owner = ${owner})`;
  assert.deepEqual(compile(sql`${7} ${condition} ${param('alice')}`), {
    text: '$1 ($2::text IS NULL OR owner = $2) $3',
    values: [7, 'alice', 'alice'],
  });
  assert.deepEqual(compile(condition), { text: '($1::text IS NULL OR owner = $1)', values: ['alice'] });
});
