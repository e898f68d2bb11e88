/** Tests the `npm pack` tarball without network access. */
import { describe } from 'node:test';
import { tarballSuite } from './tarball-suite.ts';

describe('the tarball with linked dependencies', () => tarballSuite((app) => app.link(['jest', '@types/node'])));
