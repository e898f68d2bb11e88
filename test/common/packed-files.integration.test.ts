/** Tests the unpacking of compressed and chunked circuit files, and the recognition of other formats. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { copyFileSync, existsSync, readdirSync, readFileSync, readlinkSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, test } from 'node:test';
import { brotliCompressSync, constants, gzipSync } from 'node:zlib';
import { checkFormat, PACKAGE_ROOT, type PackedKind, unpackFile } from '../../src/common/index.ts';
import { readContainer, writeContainer, ZKEY_FORMAT } from '../../src/prover/formats/index.ts';
import { circuitFromFiles, contributeToKey } from '../../src/prover/internal.ts';
import { areaCircuit } from '../support/area-circuit.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { writeChunks } from '../support/packed-keys.ts';
import { closeSnarkjs } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const { zkey, wasm } = await areaCircuit();
after(closeSnarkjs);
const dir = temporaryDirectory('packed');
const scratch = temporaryDirectory('unpacked');
process.env.TMPDIR = scratch;

const at = (name: string): string => join(dir, name);
const brotli = (bytes: Uint8Array): Buffer =>
  brotliCompressSync(bytes, { params: { [constants.BROTLI_PARAM_QUALITY]: 4 } });
const SNARKJS_TESTS = join(PACKAGE_ROOT, 'node_modules/circom_tester/node_modules/snarkjs/test');
/** A container that takes several blocks to read. */
const LARGE = writeContainer(ZKEY_FORMAT, [[1, randomBytes(2 ** 20)]]);

function file(name: string, bytes: Uint8Array | string): string {
  writeFileSync(at(name), bytes, 'latin1');
  return at(name);
}

async function unpacked(path: string, kind: PackedKind = 'zkey'): Promise<Buffer> {
  const copy = await unpackFile(path, kind);
  const bytes = readFileSync(copy.path);
  copy.close();
  return bytes;
}

/** Lists the temporary copies, including those that are unlinked but still open. */
function copies(): string[] {
  const descriptors = existsSync('/proc/self/fd')
    ? readdirSync('/proc/self/fd').map((fd) => `/proc/self/fd/${fd}`)
    : [];
  const open = descriptors.flatMap((link) => {
    try {
      return [readlinkSync(link)];
    } catch {
      return [];
    }
  });
  return [...readdirSync(scratch), ...open.filter((target) => target.startsWith(scratch))];
}
afterEach(() => assert.deepEqual(copies(), []));

test('gzip, Brotli and chunks give the bytes of the plain file, whatever the name of a compressed file', async () => {
  writeChunks(zkey, at('c.zkey'));
  writeChunks(zkey, at('c.zkey'), '.gz', gzipSync);
  writeChunks(zkey, at('c.zkey'), '.br', brotli);
  const packed = [file('a.gz', gzipSync(zkey)), file('zkey.br', brotli(zkey)), file('download', brotli(zkey))];
  for (const path of [...packed, at('c.zkeyb'), at('c.zkeyk.gz'), at('c.zkeye.br')]) {
    assert.deepEqual(await unpacked(path), Buffer.from(zkey), path);
  }
  assert.deepEqual(await unpacked(file('wasm.br', brotli(wasm)), 'wasm'), Buffer.from(wasm));
  // A browser decompresses a download without renaming it.
  assert.equal((await unpackFile(file('plain.br', zkey), 'zkey')).path, at('plain.br'));
});

test('unpacking reports its progress, and stops when it is aborted', async () => {
  const path = file('large.gz', gzipSync(LARGE));
  const fractions: number[] = [];
  const copy = await unpackFile(path, 'zkey', { onProgress: (fraction) => fractions.push(fraction) });
  assert.ok(readFileSync(copy.path).equals(LARGE));
  assert.equal(copies().length, 1);
  copy.close();
  assert.ok((fractions[0] as number) < 1 && fractions.at(-1) === 1);
  const abort = new AbortController();
  const options = { signal: abort.signal, onProgress: () => abort.abort() };
  await assert.rejects(unpackFile(path, 'zkey', options), isCodedError('cancelled'));
});

test('a truncated or damaged file is file_corrupt', async () => {
  const damaged = (offset: number): Buffer => {
    const bytes = gzipSync(LARGE, { level: 0 });
    return bytes.fill(~(bytes[offset] as number), offset, offset + 1);
  };
  writeChunks(zkey, at('short.zkey'), '', (chunk) => (chunk.includes('zkyj') ? chunk.subarray(0, -1) : chunk));
  for (const path of [
    file('short.gz', gzipSync(LARGE).subarray(0, -1)),
    file('short.br', brotli(zkey).subarray(0, 100)),
    file('short-content.gz', gzipSync(zkey.subarray(0, -1))),
    file('payload.gz', damaged(5_000)),
    // The byte belongs to the length of the first section.
    file('length.gz', damaged(15 + 21)),
    at('short.zkeyb'),
  ]) {
    await assert.rejects(unpacked(path), isCodedError('file_corrupt'), path);
  }
});

test('a file cannot expand beyond 1,000 times its size [mutant:unpacked-bytes-unbounded]', async () => {
  const zeros = Buffer.alloc(2 ** 23);
  const [key, module] = [writeContainer(ZKEY_FORMAT, [[1, zeros]]), Buffer.concat([wasm.subarray(0, 8), zeros])];
  await assert.rejects(unpacked(file('bomb.br', brotli(key))), isCodedError('artifact_too_large'));
  await assert.rejects(unpacked(file('bomb.br', brotli(module)), 'wasm'), isCodedError('artifact_too_large'));
});

test('a file cannot expand beyond the length that it declares', async () => {
  const padded = (bytes: Uint8Array): Buffer => gzipSync(Buffer.concat([bytes, Buffer.alloc(1)]));
  writeChunks(zkey, at('padded.zkey'), '.gz', padded);
  for (const path of [file('padded.gz', padded(zkey)), at('padded.zkeyb.gz')]) {
    await assert.rejects(unpacked(path), isCodedError('artifact_too_large', /declare/));
  }
});

test('missing chunks are named, and so is a chunk that is an error page', async () => {
  writeChunks(zkey, at('m.zkey'));
  file('m.zkeyd', '<?xml version="1.0"?><Error/>');
  await assert.rejects(unpacked(at('m.zkeyb')), isCodedError('zkey_invalid', /m\.zkeyd is actually an HTML or XML/));
  for (const letter of 'dk') rmSync(at(`m.zkey${letter}`));
  await assert.rejects(unpacked(at('m.zkeyb')), isCodedError('file_not_found', /m\.zkeyd, \S+m\.zkeyk;/));
  copyFileSync(at('m.zkeyb'), at('renamed'));
  await assert.rejects(unpacked(at('renamed')), isCodedError('file_invalid'));
});

test('chunks of another circuit, another contribution or another section are zkey_chunks_mismatch', async () => {
  await contributeToKey({ zkey, out: at('next.zkey'), name: 'next' }, { threads: 0 });
  const next = readFileSync(at('next.zkey'));
  writeChunks(next, at('next.zkey'));
  assert.deepEqual(await unpacked(at('next.zkeyb')), next);
  const doubled = [...readContainer(zkey, ZKEY_FORMAT)].map(([id, p]) => [id, Buffer.concat([p, p])] as const);
  writeChunks(writeContainer(ZKEY_FORMAT, doubled), at('wide.zkey'));
  for (const [from, letter] of [
    ...[...'dfghij'].map((letter) => [`wide.zkey${letter}`, letter]),
    ['next.zkeyc', 'c'],
    ['next.zkeyk', 'k'],
    ['next.zkeyf', 'g'],
  ] as [string, string][]) {
    writeChunks(zkey, at('mixed.zkey'));
    copyFileSync(at(from), at(`mixed.zkey${letter}`));
    await assert.rejects(unpacked(at('mixed.zkeyb')), isCodedError('zkey_chunks_mismatch'), from);
  }
});

test('other known formats are named, also inside a compressed file', async () => {
  const tar = spawnSync('tar', ['-cf', '-', '-C', SNARKJS_TESTS, 'plonk_circuit/circuit.zkey']).stdout;
  for (const [name, bytes, message] of [
    ['k', 'PK\x03\x04', /unzip/],
    ['k', '\x28\xb5\x2f\xfd', /zstd -d/],
    ['k', '\xfd7zXZ\0', /xz -d/],
    ['k', 'BZh9', /bzip2 -d/],
    ['k', tar, /tar -xf/],
    ['k.zkeyb.tar.gz', gzipSync(tar), /gzip content .* tar -xf/],
    ['zkey.br', 'version https://git-lfs.github.com/spec/v1\n', /git lfs pull/],
    ['zkey.br', '\n<!DOCTYPE html>', /HTML/],
    ['k', '{ "secret": 1 }', /^(?!.*secret).*JSON/],
    ['wasm.br', brotli(wasm), /WebAssembly/],
    ['k.arkzkey', Buffer.alloc(64, 7), /arkworks/],
    ['k.gz', gzipSync('secret'), /^(?!.*secret).*signature/],
  ] as const) {
    await assert.rejects(unpacked(file(name, bytes)), isCodedError('zkey_invalid', message));
  }
  const plonk = readFileSync(join(SNARKJS_TESTS, 'plonk_circuit/circuit.zkey'));
  assert.throws(() => checkFormat('zkey', plonk), isCodedError('zkey_invalid', /PLONK/));
  await assert.rejects(circuitFromFiles({ zkey: gzipSync(zkey) }), isCodedError('zkey_invalid', /gzip -d/));
});

test('a full disk is disk_full, and a process that exits or is killed leaves no copy', () => {
  const run = (limit: string, end: string) => {
    const module = join(PACKAGE_ROOT, 'dist/src/common/inputs/packed-files.js');
    const script = `import(process.argv[1]).then((m) => m.unpackFile(process.argv[2])).then(() => ${end}, (e) => console.log(e.code))`;
    const args = [process.execPath, '-e', script, module, file('large.gz', gzipSync(LARGE))];
    return spawnSync('sh', ['-c', `ulimit -f ${limit}; exec "$@"`, 'sh', ...args], { encoding: 'utf8' });
  };
  assert.equal(run('100', '0').stdout, 'disk_full\n');
  assert.equal(run('unlimited', 'process.exit(7)').status, 7);
  if (process.platform === 'linux') assert.equal(run('unlimited', 'process.kill(process.pid, 9)').signal, 'SIGKILL');
});
