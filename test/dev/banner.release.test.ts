import { join } from 'node:path';
import { it } from 'node:test';
import { proveAsPrinted } from '../support/dev-banner.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

it('the commands that dev --auth-mode keys prints work in a shell', async () => {
  await using _dev = await proveAsPrinted(join(temporaryDirectory('banner'), 'my data'));
});
