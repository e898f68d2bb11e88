/**
 * Records the HTTP API, the exported and stored types and the protobuf definitions of a release (`npm run release:baseline`),
 * and compares the present ones with those records.
 */
import { spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import compare from 'semver/functions/compare.js';
import { PACKAGE_ROOT, VERSION } from '../../src/common/index.ts';
import { withGateway } from '../docs/http.ts';
import { exportsApi, storedApi } from './exports.ts';
import { httpApi, type OpenApi } from './http.ts';
import { type Breaks, type Release, refusal, releaseOf } from './policy.ts';
import { type Api, breakingChanges } from './shapes.ts';

/** Has one directory for each version, with its baseline. */
export const BASELINES = join(PACKAGE_ROOT, 'test/repo/baseline');

type Description = Readonly<Record<'http' | 'exports' | 'stored', Api>>;

/** Describes the present build. */
export const describeBuild = async (): Promise<Description> => ({
  http: await withGateway(async (url) => httpApi((await (await fetch(`${url}/openapi.json`)).json()) as OpenApi)),
  exports: exportsApi(),
  stored: storedApi(),
});

const readJson = (directory: string, name: string) => JSON.parse(readFileSync(join(directory, `${name}.json`), 'utf8'));

export function buf(...args: string[]): { isOk: boolean; output: string } {
  const { status, stdout, stderr } = spawnSync(join(PACKAGE_ROOT, 'node_modules/.bin/buf'), args, {
    cwd: PACKAGE_ROOT,
    encoding: 'utf8',
  });
  return { isOk: status === 0, output: `${stdout}${stderr}`.trim() };
}

/** Returns the breaking changes of a build, and of `proto/`, since the baseline in `directory`. */
function breaksSince(directory: string, build: Description): Breaks {
  const of = (part: keyof Description) => breakingChanges(readJson(directory, part), build[part]);
  const { isOk, output } = buf('breaking', '--against', join(directory, 'proto.binpb'));
  const proto = isOk ? [] : output.split('\n').map((text) => ({ text }));
  return { http: of('http'), exports: of('exports'), stored: of('stored'), proto };
}

/** Formats an API with one shape on each line. */
const format = (api: Api): string =>
  `{\n${Object.entries(api)
    .map(([name, shape]) => `${JSON.stringify(name)}: ${JSON.stringify(shape)}`)
    .sort()
    .join(',\n')}\n}\n`;

/** Returns this version, with its breaking changes from the changelog. */
export const thisRelease = (): Release => releaseOf(VERSION, readFileSync(join(PACKAGE_ROOT, 'CHANGELOG.md'), 'utf8'));

/**
 * Returns why a build may not be `release`, if that is so. It is compared with the previous version's baseline in `root`,
 * and with its own if that has been recorded. The previous version was compared with the ones before it.
 */
export function objection(root: string, release: Release, build: Description): string | undefined {
  const versions = readdirSync(root).sort(compare);
  const previous = versions.findLastIndex((version) => compare(version, release.version) < 0);
  for (const version of versions.slice(Math.max(0, previous))) {
    const directory = join(root, version);
    const reason = refusal(readJson(directory, 'release'), release, breaksSince(directory, build));
    if (reason !== undefined) return reason;
  }
  return undefined;
}

/** Adds or replaces the baseline of `release` in `root`. If there is an objection, it changes nothing and returns that. */
export function record(root: string, release: Release, build: Description): string | undefined {
  const reason = objection(root, release, build);
  if (reason !== undefined) return reason;
  const directory = join(root, release.version);
  mkdirSync(directory, { recursive: true });
  const { isOk, output } = buf('build', '--exclude-source-info', '--output', join(directory, 'proto.binpb'));
  if (!isOk) throw new Error(output);
  for (const [part, api] of Object.entries(build)) writeFileSync(join(directory, `${part}.json`), format(api));
  writeFileSync(join(directory, 'release.json'), `${JSON.stringify(release, null, 2)}\n`);
  return undefined;
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const reason = record(BASELINES, thisRelease(), await describeBuild());
  if (reason === undefined) console.log(`Recorded the API of ${VERSION} in test/repo/baseline/${VERSION}.`);
  else {
    console.error(reason);
    process.exitCode = 1;
  }
}
