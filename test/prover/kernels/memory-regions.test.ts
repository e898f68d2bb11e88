import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { createKernelMemory } from '../../../src/prover/kernels/index.ts';
import { MemoryRegions, type Region, wipeBytes } from '../../../src/prover/kernels/memory-regions.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { SeededRandom } from '../../support/seeded-random.ts';

const MIB = 1024 * 1024;

it('wipeBytes zeroes exactly its range, at any alignment', () => {
  for (const [from, to] of [
    [0, 0],
    [8, 24],
    [8, 29],
    [3, 29],
    [5, 7],
  ] as const) {
    const bytes = new Uint8Array(new SharedArrayBuffer(32)).fill(7);
    wipeBytes(bytes.subarray(from, to));
    assert.deepEqual([...bytes], new Array(32).fill(7).fill(0, from, to));
  }
});

describe('MemoryRegions', () => {
  it('memory regions of random sizes do not overlap, and adjacent freed regions are merged', () => {
    const memory = createKernelMemory(2);
    const regions = new MemoryRegions(memory, 65_536, 64 * MIB);
    const random = new SeededRandom(4);
    const allocated: Region[] = [];
    for (let i = 0; i < 3_000; i++) {
      if (allocated.length > 0 && random.below(5) < 2) {
        regions.free(allocated.splice(random.below(allocated.length), 1)[0] as Region, { wipe: false });
      } else {
        if (allocated.length > 60) continue;
        const region = regions.allocate(1 + random.below(300_000));
        const clash = allocated.find(
          (other) => other.at < region.at + region.bytes && region.at < other.at + other.bytes,
        );
        assert.equal(clash, undefined);
        assert.ok(region.at >= 65_536 && region.at % 128 === 0);
        assert.ok(region.at + region.bytes <= memory.buffer.byteLength);
        allocated.push(region);
      }
    }
    const grown = memory.buffer.byteLength;
    for (const region of allocated) regions.free(region, { wipe: false });
    assert.equal(regions.usedBytes, 0);
    const largest = regions.allocate(grown - 2 * 65_536);
    assert.equal(memory.buffer.byteLength, grown, 'coalesced free space must be reused without growing the memory');
    regions.free(largest, { wipe: false });
  });

  it('MemoryRegions.free fills the region with zeros if the wipe option is set', () => {
    const memory = createKernelMemory(2);
    const regions = new MemoryRegions(memory, 65_536, MIB);
    const region = regions.allocate(1_000);
    new Uint8Array(memory.buffer).fill(7, region.at, region.at + region.bytes);
    regions.free(region, { wipe: true });
    assert.ok(new Uint8Array(memory.buffer).every((byte) => byte === 0));
  });

  it('MemoryRegions refuses to exceed its memory limit or to free a region twice', () => {
    const regions = new MemoryRegions(createKernelMemory(2), 65_536, MIB);
    const half = regions.allocate(MIB / 2);
    assert.throws(() => regions.allocate(MIB / 2 + 1), isCodedError('overloaded', /memory limit reached/));
    regions.free(half, { wipe: false });
    assert.throws(() => regions.free(half, { wipe: false }), RangeError);
    regions.allocate(MIB);
  });
});
