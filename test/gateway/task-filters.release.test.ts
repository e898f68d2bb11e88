/** Repeats a check of task-filters.integration.test.ts at the size of a busy network. */
import { test } from 'node:test';
import { checkSelectiveFilters } from './selective-filters.ts';

test('a filter that matches 10 of a million tasks does not read the others', (t) =>
  checkSelectiveFilters(t, 1_000_000));
