import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { httpApi, type OpenApi } from '../../scripts/api-baseline/http.ts';
import { changesSinceRelease } from '../../scripts/api-baseline/main.ts';
import { breakingChanges } from '../../scripts/api-baseline/shapes.ts';

describe('compatibility with the last release (see CONTRIBUTING.md)', () => {
  const parts = {
    http: 'the HTTP API',
    exports: 'the exported types',
    stored: 'the types that are stored as JSON',
    proto: 'the protobuf definitions',
  } as const;
  for (const part of ['http', 'exports', 'stored', 'proto'] as const) {
    it(`there is no breaking change to ${parts[part]}`, async () => {
      const changes = await changesSinceRelease(part);
      assert.ok(changes.length === 0, `${changes.length} breaking changes:\n${changes.slice(0, 20).join('\n')}`);
    });
  }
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
      const ending = (changes: string[], expected: string | null) =>
        changes.at(-1)?.slice(-(expected?.length ?? 0)) ?? null;
      assert.equal(ending(breakingChanges(api(was, text), api(is, text)), request), request);
      assert.equal(ending(breakingChanges(api(text, was), api(text, is)), response), response);
    });
  }

  it('a removed route or error code is reported, and an added one is not', () => {
    const [none, one] = [httpApi({ paths: {}, components: {} }), api(text, text, ['gone'])];
    assert.deepEqual(breakingChanges(one, none), ['error 404 gone was removed', 'POST /a was removed']);
    assert.deepEqual(breakingChanges(none, one), []);
  });
});
