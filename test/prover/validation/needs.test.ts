import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { DEFAULT_SETTINGS, loadConfig } from '../../../src/config/index.ts';
import { validationMemoryBytes } from '../../../src/launch/gateway.ts';
import type { ZkeyFile } from '../../../src/prover/formats/index.ts';
import { circuitNeeds, requireValidationMemory } from '../../../src/prover/validation/needs.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { calculatorOf, keyHeader } from '../../support/key-header.ts';

const GIB = 2 ** 30;
const ALL_STEPS = { hasSample: true, hasPtau: true };
const needsOf = (key: ZkeyFile) => circuitNeeds(key, calculatorOf(key));

describe("what follows from a key's header", () => {
  it('a domain of 2^24 with ten coefficients per wire fits in the prover and in the default limits of a host with 12 GiB', () => {
    const key = keyHeader(24, { coefficientsPerWire: 10 });
    const needs = needsOf(key);
    assert.equal(needs.fitsWebAssembly, true);
    requireValidationMemory(needs, ALL_STEPS, validationMemoryBytes(loadConfig(), 12 * GIB));
    const keyBytes = Object.values(key.ranges).reduce((sum, { length }) => sum + length, 0);
    const [ptauBytes, r1csBytes] = [1152 * 2 ** 24, 2 * key.ranges.coefficients.length];
    assert.ok(keyBytes + ptauBytes + r1csBytes < DEFAULT_SETTINGS['server.storage_bytes_max']);
    assert.ok(keyBytes < DEFAULT_SETTINGS['worker.cache_bytes_max']);
  });

  it('a worker is not charged for the points that it streams', () => {
    const [resident, streamed] = [needsOf(keyHeader(21)), needsOf(keyHeader(23))];
    assert.deepEqual([resident.plan.isStreamed, streamed.plan.isStreamed], [false, true]);
    assert.ok(streamed.keyBytes < resident.keyBytes);
  });

  it('folded points are used at 2^23, and at 2^24 the standard sections are', () => {
    const [small, large] = [needsOf(keyHeader(23, { isFolded: true })), needsOf(keyHeader(24, { isFolded: true }))];
    assert.deepEqual([small.usesFoldedPoints, large.usesFoldedPoints, large.fitsWebAssembly], [true, false, true]);
  });

  it('a larger domain is refused with the memory needed, the memory available and a remedy', () => {
    assert.throws(
      () => needsOf(keyHeader(25)),
      isCodedError('circuit_too_large', /2\^25.* about 5\.\d+ GiB.* 2\^24.* 4 GiB.* fewer than 16777216 constraints/),
    );
  });

  it('a key whose proof does not fit in WebAssembly is accepted only without a sample, for the command backend', () => {
    const needs = needsOf(keyHeader(24, { coefficientsPerWire: 20 }));
    assert.throws(
      () => requireValidationMemory(needs, ALL_STEPS, 8 * GIB),
      isCodedError('circuit_too_large', /about 4\.\d+ GiB.* only 4 GiB.* command backend/),
    );
    requireValidationMemory(needs, { hasSample: false, hasPtau: false }, 8 * GIB);
  });

  it('a validator that is too small is told a limit that suffices, and which steps it can omit', () => {
    const needs = needsOf(keyHeader(24));
    const { withoutSample, withSample } = needs.validationBytes;
    const remedyAt = (bytes: number): string => {
      try {
        return assert.fail(`${requireValidationMemory(needs, ALL_STEPS, bytes)} bytes were accepted`);
      } catch (error) {
        isCodedError('circuit_too_large', /needs about [\d.]+ GiB of memory, but the gateway allows [\d.]+ GiB/)(error);
        return (error as Error).message;
      }
    };
    assert.doesNotMatch(remedyAt(withoutSample - 1), /omit/);
    assert.match(remedyAt(withoutSample), /omit the sample and the ptau file$/);
    assert.match(remedyAt(withSample - 1), /omit the sample$/);
    requireValidationMemory(needs, ALL_STEPS, Number(/at least (\d+)/.exec(remedyAt(GIB))?.[1]));
  });
});

it("the default memory of the validators follows the host, and an operator's value does not", () => {
  const limits = [1, 9, 64].map((gib) => validationMemoryBytes(loadConfig(), gib * GIB) / GIB);
  assert.deepEqual(limits, [0.25, 4, 8]);
  const env = { ZKRAFT_CIRCUITS_VALIDATION_MEMORY_BYTES_MAX: `${8 * GIB}` };
  assert.equal(validationMemoryBytes(loadConfig({ env }), GIB), 8 * GIB);
});
