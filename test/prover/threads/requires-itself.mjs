/** A `ThreadPool` handler that calls `require` on this ES module and returns the error code. */
import { createRequire } from 'node:module';
import { fileURLToPath } from 'node:url';

export default async function handle() {
  try {
    createRequire(import.meta.url)(fileURLToPath(import.meta.url));
    return { ok: 'required' };
  } catch (error) {
    return { ok: error.code };
  }
}
