/** `npm run test:mutants`: runs the mutants that a change affects, or the named ones. */
import yargs from 'yargs';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { affectedMutants } from './affected.ts';
import { testFileOf } from './checkout.ts';
import { MUTANTS } from './mutants.ts';

const options = await yargs(process.argv.slice(2))
  .scriptName('npm run test:mutants --')
  .usage('$0 [ID...]\n\nRuns the named mutants, or those that a change affects. The nightly tier runs all.')
  .option('since', {
    type: 'string',
    default: 'main',
    describe: 'Compare the working tree with the last commit that it has in common with this revision',
  })
  .option('list', { type: 'boolean', describe: 'List the selected mutants without running them' })
  .version(false)
  .strictOptions()
  .parseAsync();

function usageError(message: string): never {
  console.error(message);
  process.exit(2);
}

const named = options._.map(
  (name) => MUTANTS.find(({ id }) => id === name) ?? usageError(`No mutant is named ${name}. See test/mutation.`),
);
const selected =
  named.length > 0
    ? named
    : await affectedMutants(MUTANTS, testFileOf, PACKAGE_ROOT, options.since).catch((error: Error) =>
        usageError(`Cannot compare with ${options.since}; pass another revision as --since. ${error.message}`),
      );
const ids = selected.map(({ id }) => id);
if (named.length === 0) {
  console.log(`The changes since ${options.since} affect ${ids.length} of ${MUTANTS.length} mutants.`);
}
if (options.list) console.log(ids.join('\n'));
else if (ids.length > 0) {
  process.argv.splice(
    2,
    Infinity,
    'test/mutation/mutants.nightly.test.ts',
    '--seed=1',
    '--verbose',
    `--grep=(^| )(${ids.join('|')}): `,
  );
  await import('../runner/main.ts');
}
