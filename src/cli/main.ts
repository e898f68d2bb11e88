#!/usr/bin/env node
/** Entry point of the `zkraft` executable. */
import { runExecutable } from './bundle.ts';

// On Node 20, the AWS SDK would otherwise print a plain-text notice among the JSON log lines.
process.env.AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED ??= 'true';

// npm and npx pass SIGTERM only to the shell in which they run a command, and dash then exits without passing it on.
// A script that contains `&` may have put the command in the background on purpose.
if (/^zkraft( [^&]*)?$/.test(process.env.npm_lifecycle_script?.replaceAll(/['"]/g, '') ?? '')) {
  const shell = process.ppid;
  const timer = setInterval(() => {
    if (process.ppid === shell) return;
    clearInterval(timer);
    process.kill(process.pid, 'SIGTERM');
  }, 250).unref();
}

await runExecutable(process.argv.slice(2));
