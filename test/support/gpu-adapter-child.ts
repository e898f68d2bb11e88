/** Child process for `onEachGpuAdapter`. It calls a module's default export and sends the result to the parent. */
import { inspect } from 'node:util';

const module = process.argv[2] as string;

process.once('message', async ({ input }: { input: unknown }) => {
  try {
    const { default: body } = (await import(module)) as { default: (input: unknown) => unknown };
    process.send?.({ result: await body(input) });
  } catch (error) {
    process.send?.({ error: inspect(error) });
  }
});
