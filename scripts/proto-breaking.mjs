/** Fails if proto/ has a breaking change since the latest release tag, or since the Git revision in PROTO_BASE. */
import { spawnSync } from 'node:child_process';

const latestTag = spawnSync('git', ['describe', '--tags', '--abbrev=0', '--match=v[0-9]*'], { encoding: 'utf8' });
const base = process.env.PROTO_BASE || latestTag.stdout?.trim();
if (base) {
  const args = ['--no-install', 'buf', 'breaking', '--against', `.git#ref=${base}`];
  process.exitCode = spawnSync('npx', args, { stdio: 'inherit' }).status ?? 1;
} else {
  console.log('Skipping the protobuf compatibility check: there is no release tag, and PROTO_BASE is not set.');
}
