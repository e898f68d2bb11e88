/** Later builds must read the strings below, which the first release wrote. The saved data set has no example of them. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeJoinToken, parseJoinToken } from '../../src/common/index.ts';
import { Members } from '../../src/raft/membership/members.ts';

test('a join token keeps its form', () => {
  const [secret, caFingerprint] = ['s'.repeat(43), 'c'.repeat(64)];
  const token = { secret, caFingerprint, addresses: ['a:1'], serverNames: ['b'] };
  const text = `zkj1.${secret}.${caFingerprint}.${Buffer.from('[["a:1"],["b"]]').toString('base64url')}`;
  assert.deepEqual([parseJoinToken(text), encodeJoinToken(token)], [token, text]);
});

test('the membership record of a recovered cluster keeps its form', () => {
  const text =
    '{"generation":2,"succeeds":["old"],"members":[{"nodeId":7,"name":"a","incarnationId":"i","raftAddress":"a:1","clientAddress":"a:2","hostVersion":1}]}';
  assert.equal(Buffer.from(Members.decode(Buffer.from(text)).encode()).toString(), text);
});
