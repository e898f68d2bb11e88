/**
 * Runs the test files that its arguments name in one process, so that they load and compile the product once.
 * Each file becomes a suite, to which its top-level hooks apply. A file is loaded only when the one before has ended.
 */
import { register, syncBuiltinESMExports } from 'node:module';
import { after, describe, mock } from 'node:test';
import { pathToFileURL } from 'node:url';

// Helpers in test/ have state and top-level hooks, so each file needs its own instances. Node loads a module again if its
// URL has another query, and this hook passes a file's query on to the helpers that it imports.
const HOOKS = `export async function resolve(specifier, context, next) {
  const resolved = await next(specifier, context);
  const query = context.parentURL?.match(/\\?file=\\d+$/)?.[0] ?? '';
  const isHelper = resolved.url.startsWith(${JSON.stringify(pathToFileURL('dist/test/').href)});
  return isHelper ? { ...resolved, url: resolved.url + query } : resolved;
}`;
register(`data:text/javascript,${encodeURIComponent(HOOKS)}`);
// Each instance of a helper can add an exit listener.
process.setMaxListeners(0);

const environment = { ...process.env };

/** Undoes a file's mocks and its changes to the environment. */
function restoreProcess(): void {
  mock.reset();
  syncBuiltinESMExports();
  for (const name of Object.keys(process.env)) {
    if (!(name in environment)) delete process.env[name];
  }
  Object.assign(process.env, environment);
}

for (const [i, path] of process.argv.slice(2).entries()) {
  await new Promise<void>((resolve) => {
    describe(path, () => {
      after(() => resolve());
      // The outer suite's hook runs even if the file cannot be loaded, or one of its hooks fails.
      describe(path, async () => {
        const url = pathToFileURL(`dist/${path.replace(/\.ts$/, '.js')}`);
        await import(`${url}?file=${i}`);
      });
    });
  });
  restoreProcess();
}
