/**
 * Records the HTTP API, the exported and stored types and the protobuf definitions of a release (`npm run release:baseline`),
 * and compares the present ones with that record.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import major from 'semver/functions/major.js';
import { PACKAGE_ROOT, VERSION } from '../../src/common/index.ts';
import { withGateway } from '../docs/http.ts';
import { exportsApi, storedApi } from './exports.ts';
import { httpApi, type OpenApi } from './http.ts';
import { type Api, breakingChanges } from './shapes.ts';

const BASELINE_DIRECTORY = join(PACKAGE_ROOT, 'test/repo/baseline');
const PROTO_BASELINE = join(BASELINE_DIRECTORY, 'proto.binpb');

const DESCRIBE = {
  http: () => withGateway(async (url) => httpApi((await (await fetch(`${url}/openapi.json`)).json()) as OpenApi)),
  exports: async () => exportsApi(),
  stored: async () => storedApi(),
};

export type Part = keyof typeof DESCRIBE | 'proto';

function buf(...args: string[]): { isOk: boolean; output: string } {
  const { status, stdout, stderr } = spawnSync(join(PACKAGE_ROOT, 'node_modules/.bin/buf'), args, {
    cwd: PACKAGE_ROOT,
    encoding: 'utf8',
  });
  return { isOk: status === 0, output: `${stdout}${stderr}`.trim() };
}

/** Returns the breaking changes to one part of the API since its baseline. */
export async function changesSinceRelease(part: Part): Promise<string[]> {
  if (part === 'proto') {
    const { isOk, output } = buf('breaking', '--against', PROTO_BASELINE);
    return isOk ? [] : output.split('\n');
  }
  return breakingChanges(
    JSON.parse(readFileSync(join(BASELINE_DIRECTORY, `${part}.json`), 'utf8')),
    await DESCRIBE[part](),
  );
}

/** Formats an API with one shape on each line. */
const format = (api: Api): string =>
  `{\n${Object.entries(api)
    .map(([name, shape]) => `${JSON.stringify(name)}: ${JSON.stringify(shape)}`)
    .sort()
    .join(',\n')}\n}\n`;

async function record(): Promise<void> {
  const versionFile = join(BASELINE_DIRECTORY, 'version');
  const released = existsSync(BASELINE_DIRECTORY) ? readFileSync(versionFile, 'utf8').trim() : undefined;
  if (released !== undefined && major(VERSION) <= major(released)) {
    const changes = (
      await Promise.all((['http', 'exports', 'stored', 'proto'] as const).map(changesSinceRelease))
    ).flat();
    if (changes.length > 0) {
      console.error(
        `${changes.join('\n')}\nThese changes break users of ${released}: undo them, or raise the major version.`,
      );
      process.exit(1);
    }
  }
  const [http, exports, stored] = [await DESCRIBE.http(), await DESCRIBE.exports(), await DESCRIBE.stored()];
  mkdirSync(BASELINE_DIRECTORY, { recursive: true });
  const { isOk, output } = buf('build', '--exclude-source-info', '--output', PROTO_BASELINE);
  if (!isOk) throw new Error(output);
  writeFileSync(join(BASELINE_DIRECTORY, 'http.json'), format(http));
  writeFileSync(join(BASELINE_DIRECTORY, 'exports.json'), format(exports));
  writeFileSync(join(BASELINE_DIRECTORY, 'stored.json'), format(stored));
  writeFileSync(versionFile, `${VERSION}\n`);
  console.log(`Recorded the API of ${VERSION} in test/repo/baseline.`);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) await record();
