import { scaled } from '../support/scale.ts';
import { testConsole } from './tour.ts';

testConsole({
  depth: 16,
  leafCount: scaled(12, 10_000),
  items: scaled(3, 120),
  circuits: ['merkle-sparse-4', 'merkle-append-4-4'],
  omitted: [],
});
