/**
 * A module preloaded into a worker. The module kills the worker process as soon as the worker has logged that it
 * accepted a task.
 */
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';

const { writeSync } = fs;
fs.writeSync = (fd, data, ...rest) => {
  const written = writeSync(fd, data, ...rest);
  if (String(data).includes('"task accepted"')) process.kill(process.pid, 'SIGKILL');
  return written;
};
syncBuiltinESMExports();
