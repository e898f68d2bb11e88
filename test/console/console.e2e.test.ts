import { DEPTH } from '../support/network/network.ts';
import { SLOW_STEPS, testConsole } from './tour.ts';

testConsole({ depth: DEPTH, leafCount: 12, items: 3, circuits: [], omitted: SLOW_STEPS });
