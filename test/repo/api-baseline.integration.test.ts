import assert from 'node:assert/strict';
import { cpSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { httpApi, type OpenApi } from '../../scripts/api-baseline/http.ts';
import { BASELINES, buf, describeBuild, objection, record, thisRelease } from '../../scripts/api-baseline/main.ts';
import { refusal, releaseOf } from '../../scripts/api-baseline/policy.ts';
import { type Api, type Break, breakingChanges, EXPERIMENTAL, type Shape } from '../../scripts/api-baseline/shapes.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const build = await describeBuild();

const objectOf = (fields: Record<string, Shape>): Shape => [{ kind: 'object', fields }];

it('the changelog names each break since the last release, and none affects stored types or protocols', () => {
  const reason = objection(BASELINES, thisRelease(), build);
  assert.ok(reason === undefined, reason);
});

describe('the rules for breaking changes', () => {
  const object = (properties: object, ...required: string[]) => ({ type: 'object', properties, required });
  const text = { type: 'string' };

  /** Returns an API of one route. */
  function api(request: object, response: object, codes: string[] = []) {
    const json = (schema: object) => ({ content: { 'application/json': { schema } } });
    const post = { requestBody: json(request), responses: { 200: json(response), 404: { 'x-error-codes': codes } } };
    return httpApi({ paths: { '/a': { post } }, components: {} } as OpenApi);
  }

  /** A change of a schema, and the end of its report in a request and in a response. Null means compatible. */
  const cases: [title: string, was: object, is: object, request: string | null, response: string | null][] = [
    ['a new optional field', object({}), object({ a: text }), null, null],
    ['a new required field', object({ a: text }), object({ a: text, b: text }, 'b'), 'b is now required', null],
    ['a removed optional field', object({ a: text }), object({}), 'a was removed', 'a was removed'],
    ['a field that becomes required', object({ a: text }), object({ a: text }, 'a'), 'a is now required', null],
    ['a field that becomes optional', object({ a: text }, 'a'), object({ a: text }), null, 'a can now be absent'],
    ['another type', text, { type: 'integer' }, 'can no longer be string', 'can now be integer'],
    ['a new null', text, { type: ['string', 'null'] }, null, 'can now be null'],
    ['a removed null', { type: ['string', 'null'] }, text, 'can no longer be null', null],
    ['a new value', { enum: ['a'] }, { enum: ['a', 'b'] }, null, null],
    ['a removed value', { enum: ['a', 'b'] }, { enum: ['a'] }, 'can no longer be "b"', 'can no longer be "b"'],
    ['a lower maximum', { maxLength: 9, ...text }, { maxLength: 8, ...text }, 'changed maxLength', null],
    ['a higher maximum', { maxLength: 8, ...text }, { maxLength: 9, ...text }, null, null],
    ['a higher minimum', { minLength: 1, ...text }, { minLength: 2, ...text }, 'changed minLength', null],
    ['a new pattern', text, { pattern: 'a', ...text }, 'changed pattern', null],
    [
      'a field removed from one alternative',
      { oneOf: [object({ is: { const: 1 }, a: text }), object({ is: { const: 2 }, a: text })] },
      { oneOf: [object({ is: { const: 2 } }), object({ is: { const: 1 }, a: text })] },
      'a was removed',
      'a was removed',
    ],
  ];

  for (const [title, was, is, request, response] of cases) {
    it(`${title} ${request ? 'breaks' : 'keeps'} requests and ${response ? 'breaks' : 'keeps'} responses`, () => {
      const ending = (changes: Break[], expected: string | null) =>
        changes.at(-1)?.text.slice(-(expected?.length ?? 0)) ?? null;
      assert.equal(ending(breakingChanges(api(was, text), api(is, text)), request), request);
      assert.equal(ending(breakingChanges(api(text, was), api(text, is)), response), response);
    });
  }

  it('a change is named after its value, its innermost field or its route', () => {
    const nameOf = (was: object, is: object) => breakingChanges(api(was, text), api(is, text))[0]?.name;
    const nested = (items: object) => object({ a: object({ b: { type: 'array', items } }) });
    assert.equal(nameOf(nested({ enum: ['c', 'd'] }), nested({ enum: ['d'] })), 'c');
    assert.equal(nameOf(nested(text), nested({ type: 'integer' })), 'b');
    assert.equal(nameOf(text, { type: 'integer' }), 'POST /a');
  });

  it('a removed route or error code is reported, and an added one is not', () => {
    const [none, one] = [httpApi({ paths: {}, components: {} }), api(text, text, ['gone'])];
    assert.deepEqual(breakingChanges(one, none), [
      { text: 'error 404 gone was removed', name: 'gone' },
      { text: 'POST /a was removed', name: 'POST /a' },
    ]);
    assert.deepEqual(breakingChanges(none, one), []);
  });
});

describe('experimental declarations', () => {
  const [experimental, text] = [[EXPERIMENTAL], ['string']];
  const changes = (key: string, was: Shape, is: Shape): string =>
    breakingChanges({ '#': objectOf({ [key]: was }) }, { '#': objectOf({ [key]: is }) })
      .map((change) => change.text)
      .join();

  it('may change or disappear, and so may an alternative that requires one', () => {
    for (const is of [objectOf({}), objectOf({ 'a?': text })]) {
      assert.equal(changes('result', objectOf({ a: experimental }), is), '');
      assert.equal(changes('(input)', objectOf({ 'a?': experimental }), is), '');
    }
    const stable = objectOf({ b: text });
    assert.equal(changes('(input)', [...objectOf({ a: experimental }), ...stable], stable), '');
  });

  it('do not exempt stable members', () => {
    const optional = objectOf({ 'a?': experimental });
    assert.match(changes('result', objectOf({ 'a?': text }), optional), /a is now experimental$/);
    assert.match(changes('result', objectOf({ a: experimental, b: text }), optional), /b was removed$/);
    assert.match(changes('(input)', optional, objectOf({ a: experimental })), /a is now required$/);
  });

  it('are recognized in the built declarations', () => {
    const exports = JSON.stringify(build.exports);
    for (const name of ['type Mapping', 'mapping', 'gpuAdapter?'])
      assert.ok(exports.includes(`"${name}":["${EXPERIMENTAL}"]`), name);
    assert.deepEqual(exports.match(/webgpu|#Mapp\w+/g), null);
  });
});

describe('recording a baseline', () => {
  const none = { http: [], exports: [], stored: [], proto: [] };
  const removed = (name: string): Break[] => [{ name, text: `${name} was removed` }];
  const release = (version: string, ...entries: string[]) => ({ version, entries });

  for (const [from, to, mayBreak] of [
    ['1.0.0-rc.1', '1.0.0-rc.2', true],
    ['1.0.0-rc.2', '1.0.0-rc.2', true],
    ['1.0.0-rc.2', '1.0.0', false],
    ['1.0.0', '1.0.1-rc.1', false],
    ['1.0.0', '1.1.0-rc.1', false],
    ['1.1.0-rc.1', '1.1.0-rc.2', false],
    ['1.1.0', '2.0.0-rc.1', true],
    ['1.1.0', '2.0.0', true],
  ] as const) {
    it(`${to} after ${from} ${mayBreak ? 'may' : 'may not'} break the API, and may not break data or protocols`, () => {
      const allows = (part: string, ...entries: string[]): boolean =>
        refusal(release(from), release(to, ...entries), { ...none, [part]: removed('a') }) === undefined;
      assert.equal(refusal(release(from), release(to), none), undefined);
      for (const part of ['http', 'exports']) assert.deepEqual([allows(part, '`a`'), allows(part)], [mayBreak, false]);
      for (const part of ['stored', 'proto']) assert.equal(allows(part, '`a`'), false);
    });
  }

  it('the version may not decrease', () => {
    assert.match(`${refusal(release('1.0.0'), release('1.0.0-rc.3'), none)}`, /raise the version/);
  });

  it("each break must be named under the version's own heading for breaking changes", () => {
    const changelog = [
      '# Changelog',
      '## 1.0.0-rc.20\n### Breaking changes\n- `b`',
      '## 1.0.0-rc.2\n### Breaking changes\n- First,\n  `a`.\n- c and `cc`\n### Changes\n- `d`',
      '## 1.0.0-rc.1\n### Breaking changes\n- `e`',
    ].join('\n\n');
    const breaks = { ...none, http: [...'abcde'].flatMap(removed) };
    const reason = refusal(release('1.0.0-rc.1'), releaseOf('1.0.0-rc.2', changelog), breaks);
    assert.deepEqual(reason?.match(/(?<=^`)\w/gm), [...'bcde']);
  });

  const version = '1.0.0-rc.2';
  const api: Api = { '#': objectOf({ a: objectOf({ a: [] }) }) };
  const small = { http: api, exports: api, stored: api };
  const contents = (directory: string) => readdirSync(directory).map((file) => readFileSync(join(directory, file)));

  /** Returns a directory of baselines, and that of its only version. */
  function smallBaseline(): [root: string, directory: string] {
    const root = temporaryDirectory('baseline');
    const directory = join(root, '1.0.0-rc.1');
    mkdirSync(directory);
    cpSync(join(BASELINES, '1.0.0-rc.4/proto.binpb'), join(directory, 'proto.binpb'));
    for (const [name, value] of Object.entries({ ...small, release: release('1.0.0-rc.1') }))
      writeFileSync(join(directory, `${name}.json`), JSON.stringify(value));
    return [root, directory];
  }

  it("recording adds a baseline beside the previous version's, and a second break of a name needs a second entry", () => {
    const [root, directory] = smallBaseline();
    const before = contents(directory);
    const first = { ...small, exports: { '#': objectOf({ a: objectOf({}) }) } };
    const second = { ...small, exports: { '#': objectOf({}) } };
    assert.equal(record(root, release(version, 'inner `a`'), first), undefined);
    assert.match(`${record(root, release(version, 'inner `a`'), second)}`, /^`a`: a was removed\n.*CHANGELOG/);
    assert.equal(record(root, release(version, 'inner `a`', 'outer `a`'), second), undefined);
    assert.deepEqual([readdirSync(root), contents(directory)], [['1.0.0-rc.1', version], before]);
    // The version's own baseline does not excuse a break since the previous one, but does so for the next.
    assert.match(`${objection(root, release(version), second)}`, /^`a`: a was removed/);
    assert.equal(objection(root, release('1.0.0-rc.10'), second), undefined);
  });

  it('a removed stored field or method of the worker or Raft protocol is refused, and nothing is written', () => {
    const [[root, directory], proto] = [smallBaseline(), temporaryDirectory('proto')];
    cpSync(join(PACKAGE_ROOT, 'proto'), proto, { recursive: true });
    for (const file of ['v1/worker.proto', 'raft/v1/raft.proto']) {
      const path = join(proto, 'zkraft', file);
      writeFileSync(path, readFileSync(path, 'utf8').replace(/^ {2}rpc \w+(.*)/m, '$& rpc Old$1'));
    }
    assert.ok(buf('build', proto, '--output', join(directory, 'proto.binpb')).isOk);
    const reason = record(root, release(version, '`a`, `Old`'), { ...small, stored: { '#': objectOf({}) } });
    for (const expected of [/a was removed/, /worker\.proto.*"Old"/, /raft\.proto.*"Old"/])
      assert.match(`${reason}`, expected);
    assert.deepEqual(readdirSync(root), ['1.0.0-rc.1']);
  });
});
