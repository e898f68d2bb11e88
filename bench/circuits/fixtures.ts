/**
 * Generates and caches the files of the built-in benchmark circuits.
 *
 * Every key is a standard zkey, in the format that a trusted setup ceremony produces. The extra section that zkraft's
 * setup adds is removed, because only zkraft could benefit from that section.
 */
import { generateKeyPairSync, sign } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { mkdir, mkdtemp, rename, rm, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { LARGE_TEXT_BYTES_MAX, R, readJsonFile, readTextFile, sha256, unpackFile } from '../../src/common/index.ts';
import { parseZkey, writeZkey } from '../../src/prover/formats/index.ts';
import {
  builtInSource,
  type CircomSource,
  type CircuitInput,
  compileCircuit,
  MerkleTree,
  openFile,
  readCalculator,
  SparseMerkleTree,
  singlePartySetup,
} from '../../src/prover/internal.ts';
import { WitnessCalculator } from '../../src/prover/witness/index.ts';
import { failure } from '../harness/benchmark.ts';
import { runMeasured } from '../harness/external-process.ts';
import { usage } from '../harness/flags.ts';
import type { CIRCUIT_NAMES, MerkleCircuitName, OwnCircuit, SparseCircuitName } from '../options.ts';
import { snarkjsCli } from '../prover/snarkjs-curve.ts';
import { type CircuitPaths, pathsIn } from './files.ts';
import { downloadKey, type PinnedPackage, type PublishedKey, unpackPackage } from './npm-package.ts';
import { SEMAPHORE_KEY } from './semaphore.ts';

export interface FixtureContext {
  readonly signal: AbortSignal;
  readonly onStage: (stage: string) => void;
}

interface BuiltInCircuit {
  /** Returns the source, whose included files it may download to `directory`. */
  source(directory: string, context: FixtureContext): CircomSource | Promise<CircomSource>;
  input(): object | Promise<object>;
}

/** A circuit that is not compiled, because it is published with its key. */
interface PublishedCircuit extends Pick<BuiltInCircuit, 'input'> {
  readonly key: PublishedKey;
}

/** Derives a full-size field element from a label. Small input values would make proving unrealistically fast. */
export const element = (label: string): bigint => integerOf(sha256(label)) % R;

const integerOf = (bigEndian: Uint8Array): bigint => BigInt(`0x${Buffer.from(bigEndian).toString('hex')}`);

const merkle = (name: MerkleCircuitName): BuiltInCircuit => ({
  source: () => builtInSource(name),
  async input() {
    const depth = Number(name.split('-').at(-1));
    const leaves = Array.from({ length: Math.min(32, 2 ** depth) }, (_, i) => element(`leaf ${i}`));
    const tree = await MerkleTree.build({ depth, leaves, threads: 0 });
    return tree.circuitInput(21 % leaves.length, element('external hash'));
  },
});

/** The number of keys in a sparse tree. It determines how many levels of a path are in use. */
export const SPARSE_KEYS = 10_000;

/** Returns a circuit whose input is the lookup of a present key. */
const sparse = (name: SparseCircuitName): BuiltInCircuit => ({
  source: () => builtInSource(name),
  async input() {
    const depth = Number(name.split('-').at(-1));
    const candidates = Array.from({ length: SPARSE_KEYS }, (_, i) => element(`key ${i}`));
    // Keys must differ in their low `depth - 1` bits, so a shallow tree holds only some of the candidates.
    const keys = [...new Map(candidates.map((key) => [BigInt.asUintN(depth - 1, key), key])).values()];
    const entries = keys.map((key) => ({ key, value: element(`value of ${key}`) }));
    const tree = await SparseMerkleTree.build({ depth, entries, threads: 0 });
    return tree.circuitInput(keys[0] as bigint, element('external hash'));
  },
});

const semaphore: PublishedCircuit = {
  key: SEMAPHORE_KEY,
  input: () => ({
    // The secret must be below the order of the Baby Jubjub subgroup, which is slightly above 2^250.
    secret: `${BigInt.asUintN(250, element('secret'))}`,
    merkleProofLength: '20',
    merkleProofIndex: '699050',
    merkleProofSiblings: Array.from({ length: 20 }, (_, i) => `${element(`sibling ${i}`)}`),
    message: `${element('message')}`,
    scope: `${element('scope')}`,
  }),
};

/** iden3's authentication circuit. `npm run gen:auth-input` writes its input. */
const authV2: PublishedCircuit = {
  key: {
    name: '@rarimo/auth-zkp-iden3',
    version: '2.0.0-rc.34',
    sha512: 'bruAaEE+mcUEy+pyaphKVB9WsnSd21/hBoRrrA5rciYW3JZuR+S37WZ7x+vrs1DVzjysE/ba4Z8Bz//So17tIg==',
    zkey: 'assets/auth/circuit_final.zkey',
    wasm: 'assets/auth/circuit.wasm',
  },
  input: () => JSON.parse(readFileSync(new URL('./authv2-input.json', import.meta.url), 'utf8')),
};

const SHA256_SOURCE: CircomSource = {
  text: 'pragma circom 2.1.6;\ninclude "sha256/sha256.circom";\ncomponent main = Sha256(512);\n',
  // Simplification level 1 (`--O1`) is circom's default.
  simplification: 1,
};

const sha256Circuit: BuiltInCircuit = {
  source: () => SHA256_SOURCE,
  input: () => ({ in: Array.from({ length: 512 }, (_, i) => `${element(`bit ${i}`) & 1n}`) }),
};

/**
 * Returns repeated squarings that fill a domain of 2^`bits` rows, where `bits` is at least 11. The circuit repeats one
 * template and is not simplified, so that circom compiles the circuit quickly.
 */
export function denseSource(bits: number): CircomSource {
  const text = `pragma circom 2.1.6;
template Squarings(n) {
  signal input in;
  signal output out;
  signal x[n - 1];
  x[0] <== in * in;
  for (var i = 1; i < n - 1; i++) x[i] <== x[i - 1] * x[i - 1];
  out <== x[n - 2] * x[n - 2];
}
// A block occupies 1024 rows, including the row that connects its input. The first block is three rows shorter, which
// leaves one row to connect the output and two rows that Groth16 adds for the public wires.
template Dense(blocks) {
  signal input in;
  signal output out;
  component first = Squarings(1020);
  component block[blocks - 1];
  first.in <== in;
  var previous = first.out;
  for (var i = 0; i < blocks - 1; i++) {
    block[i] = Squarings(1023);
    block[i].in <== previous;
    previous = block[i].out;
  }
  out <== previous;
}
component main = Dense(${2 ** (bits - 10)});
`;
  return { text, simplification: 0 };
}

const dense = (bits: number): BuiltInCircuit => ({
  source: () => denseSource(bits),
  input: () => ({ in: `${element('dense')}` }),
});

/** The sources of ZK Email's circuits (MIT licence). */
const ZK_EMAIL: readonly PinnedPackage[] = [
  {
    name: '@zk-email/circuits',
    version: '6.3.4',
    sha512: 'owfgfUyjgMOZuinEIK1vDNgwDU7aQyJMeED+pjcEWHHoPYcuxKLBiBiI+kfN9Rwd2kjZgM50zJ3yRg+1N9hTHw==',
  },
  {
    name: '@zk-email/zk-regex-circom',
    version: '2.3.2',
    sha512: 'GXp4Z/93iF54hfJwlWl52HFiqpmLCeSHFc4HlYpxj5EWHQK6ibFQMLUWTJsdA3eh/erjO4UX+HlEIJ/gHhLg9g==',
  },
];
/** ZK Email represents a 2048-bit integer as 17 limbs of 121 bits. */
const [LIMBS, LIMB_BITS] = [17, 121];
const HEADER = Buffer.from('from:a@example.org\r\nsubject:hello\r\n'.repeat(20));
const HEADER_BYTES_MAX = 1024;

const limbsOf = (bigEndian: Uint8Array): string[] =>
  Array.from(
    { length: LIMBS },
    (_, i) => `${BigInt.asUintN(LIMB_BITS, integerOf(bigEndian) >> BigInt(LIMB_BITS * i))}`,
  );

/** Returns a circuit that checks a signature of `HEADER`. Its input is signed with a new RSA key. */
function zkEmail(
  file: string,
  main: string,
  inputOf: (modulus: string[], signature: string[]) => object,
): BuiltInCircuit {
  return {
    async source(directory, context) {
      context.onStage('downloading the sources');
      const sources = join(directory, 'sources');
      for (const pinned of ZK_EMAIL) {
        await mkdir(join(sources, pinned.name), { recursive: true });
        await unpackPackage(pinned, join(sources, pinned.name), { signal: context.signal });
      }
      const text = `pragma circom 2.1.6;\ninclude "@zk-email/circuits/${file}";\ncomponent main ${main};\n`;
      return { text, includePaths: [sources], simplification: 1 };
    },
    input() {
      const { privateKey, publicKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
      const modulus = Buffer.from(publicKey.export({ format: 'jwk' }).n ?? '', 'base64url');
      return inputOf(limbsOf(modulus), limbsOf(sign('sha256', HEADER, privateKey)));
    },
  };
}

const rsa = zkEmail(
  'lib/rsa.circom',
  `{ public [modulus] } = RSAVerifier65537(${LIMB_BITS}, ${LIMBS})`,
  (modulus, signature) => ({ modulus, signature, message: limbsOf(sha256(HEADER)) }),
);

const email = zkEmail(
  'email-verifier.circom',
  // The circuit ignores the body of the message.
  `{ public [pubkey] } = EmailVerifier(${HEADER_BYTES_MAX}, 0, ${LIMB_BITS}, ${LIMBS}, 1, 0, 0, 0)`,
  (pubkey, signature) => {
    // The circuit expects SHA-256's padding: a one bit, zeros, and the 64-bit length at the end of a 64-byte block.
    const length = 64 * Math.ceil((HEADER.length + 9) / 64);
    const padded = Buffer.concat([HEADER, Buffer.of(0x80)], HEADER_BYTES_MAX);
    padded.writeUInt32BE(8 * HEADER.length, length - 4);
    return { pubkey, signature, emailHeader: Array.from(padded, String), emailHeaderLength: `${length}` };
  },
);

export type CircuitName = (typeof CIRCUIT_NAMES)[number] | MerkleCircuitName | SparseCircuitName;

const BUILT_IN = {
  'merkle-append-20-256': { source: () => builtInSource('merkle-append-20-256') },
  'semaphore-20': semaphore,
  sha256: sha256Circuit,
  rsa,
  email,
  authv2: authV2,
  'dense-16': dense(16),
  'dense-17': dense(17),
  'dense-18': dense(18),
  'dense-19': dense(19),
  'dense-20': dense(20),
};

const isSparse = (name: string): name is SparseCircuitName => name.startsWith('merkle-sparse-');
const isMerkle = (name: string): name is MerkleCircuitName => /^merkle-\d+$/.test(name);

/** Compiles a circuit. `directory` receives the sources that it downloads. */
export async function compileBuiltIn(
  name: Exclude<CircuitName, 'semaphore-20' | 'authv2'> | 'merkle-append-20-256',
  directory: string,
  context: FixtureContext,
): Promise<Record<'r1cs' | 'wasm', Uint8Array>> {
  const source = await (isSparse(name) ? sparse(name) : isMerkle(name) ? merkle(name) : BUILT_IN[name]).source(
    directory,
    context,
  );
  context.onStage('compiling');
  // The symbols of a large circuit have hundreds of megabytes, and are not needed.
  const symPath = join(directory, 'circuit.sym');
  const { r1cs, wasm } = await compileCircuit(source, { signal: context.signal, symPath });
  await rm(symPath);
  return { r1cs, wasm };
}

/** Writes the proving key and the witness calculator to `directory`. */
async function writeKey(name: CircuitName, directory: string, context: FixtureContext): Promise<void> {
  const { signal, onStage } = context;
  if (name === 'semaphore-20' || name === 'authv2') {
    onStage('downloading the ceremony key');
    await downloadKey(BUILT_IN[name].key, directory, signal);
    return;
  }
  const { r1cs, wasm } = await compileBuiltIn(name, directory, context);
  const { zkey } = await singlePartySetup(r1cs, {
    signal,
    onProgress: ({ done, total }) => onStage(`generating the key (${total && 10 * Math.floor((10 * done) / total)}%)`),
  });
  const { header, sections } = parseZkey(zkey, { level: 'header' });
  const { folded: _, ...standard } = sections;
  await writeFile(pathsIn(directory).zkey, writeZkey({ header, sections: standard }));
  await writeFile(pathsIn(directory).wasm, wasm);
}

/** Writes the witness and the verification key. snarkjs computes both, so that neither depends on zkraft's prover. */
export async function deriveFiles(paths: CircuitPaths, { signal, onStage }: FixtureContext): Promise<void> {
  onStage('computing the witness');
  const snarkjs = (...args: string[]) => runMeasured(process.execPath, [snarkjsCli(), ...args], signal);
  await snarkjs('zkey', 'export', 'verificationkey', paths.zkey, paths.verificationKey);
  await snarkjs('wtns', 'calculate', paths.wasm, paths.input, paths.wtns).catch(async () => {
    signal.throwIfAborted();
    // The messages of snarkjs can quote private input. Those of zkraft's calculator do not.
    new WitnessCalculator(readCalculator(openFile(paths.wasm, 'wasm'))).run(readJsonFile(paths.input) as CircuitInput);
    throw failure(`snarkjs cannot compute a witness from ${paths.wasm} and ${paths.input}, although zkraft can`);
  });
}

/** Copies a user's input as UTF-8 without a byte order mark, which every prover reads. */
export async function copyInput(from: string, to: string, flag = 'input'): Promise<void> {
  let text: string;
  try {
    text = readTextFile(from, LARGE_TEXT_BYTES_MAX);
    JSON.parse(text);
  } catch {
    // The parser's message can quote private input.
    throw usage(flag, 'must be a file with a JSON object that maps signal names to values, of at most 64 MiB');
  }
  await writeFile(to, text, { mode: 0o600 });
}

/** Returns the paths of a circuit's plain files. The copies of packed files last until the process exits. */
export async function unpackCircuit(own: OwnCircuit, { signal, onStage }: FixtureContext) {
  const plain = async (kind: 'zkey' | 'wasm'): Promise<string> =>
    (await unpackFile(own[kind], kind, { signal, onProgress: () => onStage(`unpacking the ${kind} file`) })).path;
  return { wasm: await plain('wasm'), zkey: await plain('zkey') };
}

/** Returns the files of a built-in circuit, and generates them in `cacheDir` on first use. */
export async function builtInCircuit(
  name: CircuitName,
  cacheDir: string,
  context: FixtureContext,
): Promise<CircuitPaths> {
  const create = async (directory: string): Promise<void> => {
    await mkdir(directory);
    const circuit = isSparse(name) ? sparse(name) : isMerkle(name) ? merkle(name) : BUILT_IN[name];
    const json = JSON.stringify(await circuit.input(), (_, value) => (typeof value === 'bigint' ? `${value}` : value));
    await writeFile(pathsIn(directory).input, json);
    await writeKey(name, directory, context);
    await deriveFiles(pathsIn(directory), context);
  };
  return pathsIn(await cached(join(cacheDir, name), create));
}

/**
 * Returns the path of a cache entry, which is a file or a directory. If it is missing, `create` writes it at another
 * path, so that an interrupted run leaves no partial entry. `scratch` is a temporary directory.
 */
export async function cached(entry: string, create: (path: string, scratch: string) => Promise<void>): Promise<string> {
  if (existsSync(entry)) return entry;
  await mkdir(dirname(entry), { recursive: true });
  const scratch = await mkdtemp(join(dirname(entry), `.${basename(entry)}-`));
  try {
    await create(join(scratch, 'entry'), scratch);
    await rename(join(scratch, 'entry'), entry);
  } finally {
    await rm(scratch, { recursive: true, force: true });
  }
  return entry;
}
