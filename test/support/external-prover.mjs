// A program for the `command` backend, which misbehaves on request. Usage: PLAN zkey wtns proof public.
// PLAN is a JSON file with `proof` and `public` (the texts to write), `exitCode`, `signal` and `hangs`. The program adds a line
// with what it can observe to PLAN.log.
import { spawn } from 'node:child_process';
import { appendFileSync, readFileSync, realpathSync, statSync, writeFileSync, writeSync } from 'node:fs';
import { dirname } from 'node:path';

const [planPath, zkey, wtns, proof, signals, literal] = process.argv.slice(2);
const plan = JSON.parse(readFileSync(planPath, 'utf8'));
const child = spawn('sleep', ['600'], { stdio: 'ignore' });
const seen = {
  pids: [process.pid, child.pid],
  modes: [dirname(wtns), wtns].map((path) => statSync(path).mode & 0o777),
  zkey: realpathSync(zkey),
  witness: readFileSync(wtns, 'hex'),
  env: Object.keys(process.env),
  literal,
};
appendFileSync(`${planPath}.log`, `${JSON.stringify(seen)}\n`);
for (const descriptor of [1, 2]) writeSync(descriptor, 'secret '.repeat(100_000));
if (plan.proof !== undefined) writeFileSync(proof, plan.proof);
if (plan.public !== undefined) writeFileSync(signals.replace('--public=', ''), plan.public);
if (plan.signal) process.kill(process.pid, plan.signal);
if (plan.hangs) process.on('SIGTERM', () => {});
else process.exit(plan.exitCode ?? 0);
