/**
 * The `snarkjs` command of `@zkraft/snarkjs`. It runs the operations that the library implements, with the arguments,
 * files, exit codes and result lines of snarkjs 0.7.6, except that every failure exits with 1. The original command handles
 * everything else, including help and usage errors.
 */

import { existsSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { printable, splitLines, ZkraftError } from '../../common/core/index.ts';
import { decodeChunks, readJsonFile } from '../../common/inputs/index.ts';
import { checkOutput, completeWrites, type Output, startsLike, writeOutputs } from '../../common/node/index.ts';
import { findSnarkjs } from '../backends/snarkjs/locate.ts';
import { looksLikeContents } from '../formats/binary-file.ts';
import { fflonk, groth16, plonk, zKey } from './index.ts';

const args = process.argv.slice(2);
const words = args.filter((arg) => !arg.startsWith('-'));
while (words.at(-1) === '') words.pop();

/** Returns an option that has any number of dashes, and its name or initial. A value must follow an equals sign. */
function option(name: string): string | undefined {
  const lastValue = (key: string) => {
    const match = args.map((arg) => new RegExp(`^-+${key}(?:=(.*))?$`, 's').exec(arg)).findLast(Boolean);
    return match && (match[1] ?? 'true');
  };
  return lastValue(name) || lastValue(name.charAt(0)) || undefined;
}

const LEVELS = ['DEBUG', 'INFO', 'WARN', 'ERROR', 'NONE'];
const threshold = LEVELS.indexOf(process.env.LOG?.toUpperCase() || (option('verbose') ? 'DEBUG' : 'INFO'));

const print = (line: string): boolean => process.stdout.write(`${line}\n`);

/** snarkjs writes every level to standard output, and uses colours even in a pipe. */
const printer = (level: string, colour: number) => (message: string) => {
  if (LEVELS.indexOf(level) < threshold) return;
  // The messages of snarkjs have further lines, which tabs can indent.
  const text = message.replace(/[^\n\t]+/g, printable);
  print(`\x1b[${colour};22m${`[${level}]`.padEnd(8)}\x1b[39;1msnarkJS\x1b[0m: ${text}`);
};
const logger = { debug: printer('DEBUG', 36), info: printer('INFO', 32), error: printer('ERROR', 31) };

/** snarkjs reads a JSON file whole, and so accepts somewhat less than this. */
const JSON_BYTES_MAX = 512 * 1024 * 1024;
const ENTROPY_CHARS_MAX = 64 * 1024 * 1024;

function readJson<T>(path: string): T {
  if (looksLikeContents(path)) throw new Error('an argument is JSON; write it to a file, and pass the path');
  try {
    return readJsonFile(path, JSON_BYTES_MAX) as T;
  } catch (error) {
    if (error instanceof SyntaxError) throw new SyntaxError(`${path} is not valid JSON: ${error.message}`);
    if (error instanceof RangeError) throw new RangeError(`${path} cannot be read: ${error.message}`);
    throw error;
  }
}

/** Unlike snarkjs, the command replaces only files of the same kind, so that a misplaced argument destroys nothing. */
const keyOutput = (path: string): Output => ({ path, isEarlier: startsLike(/^zkey/) });

async function writeProof(
  prove: () => Promise<{ proof: object; publicSignals: string[] }>,
  proofPath: string,
  publicPath: string,
): Promise<true> {
  const proofOutput = { path: proofPath, isEarlier: startsLike(/^\s*\{.*"(pi_a|eval_a|evaluations)"/s) };
  // Some releases of rapidsnark pad their output files with NUL bytes.
  const publicOutput = { path: publicPath, isEarlier: startsLike(/^(\[[\s\d",]*\]?|null)[\s\0]*$/) };
  await checkOutput(proofOutput);
  await checkOutput(publicOutput);
  const { proof, publicSignals } = await prove();
  await writeOutputs(
    { ...proofOutput, content: JSON.stringify(proof, null, 1) },
    // snarkjs writes an empty array on two lines.
    { ...publicOutput, content: JSON.stringify(publicSignals, null, 1).replace('[]', '[\n]') },
  );
  return true;
}

/** Prompts until a line has text. If the input ends first, the contribution uses only the system's randomness. */
async function askForEntropy(): Promise<string> {
  const prompt = (): boolean => process.stdout.write('Enter a random text. (Entropy): ');
  prompt();
  const tooLong = (): Error => new RangeError(`the entropy has more than ${ENTROPY_CHARS_MAX} characters`);
  for await (const lines of splitLines(decodeChunks(process.stdin), ENTROPY_CHARS_MAX, tooLong)) {
    for (const line of lines) {
      if (!/^[\r\n]/.test(line)) return line;
      prompt();
    }
  }
  return '';
}

interface Operation {
  readonly names: readonly string[];
  /** The default of each parameter, or '' if the parameter is required. */
  readonly defaults: readonly string[];
  /** Resolves to false for exit code 1. */
  run(...parameters: string[]): Promise<boolean>;
}

const R1CS = 'circuit.r1cs';
const PTAU = 'powersoftau.ptau';
const INITIAL_KEY = 'circuit_0000.zkey';
const FINAL_KEY = 'circuit_final.zkey';
const PROOF = 'proof.json';
const PUBLIC = 'public.json';

const OPERATIONS: readonly Operation[] = [
  {
    names: ['groth16 setup', 'g16s', 'zkn', 'zkey new'],
    defaults: [R1CS, PTAU, INITIAL_KEY],
    async run(r1cs, ptau, out) {
      await checkOutput(keyOutput(out));
      // For an unsuitable ptau file, snarkjs writes no key, but exits with 0.
      return (await zKey.newZKey(r1cs, ptau, out, logger)) !== -1;
    },
  },
  {
    names: ['zkey contribute', 'zkc'],
    defaults: ['', ''],
    async run(zkey, out) {
      await checkOutput(keyOutput(out));
      // Report a mistyped path without asking first.
      const entropy = option('entropy') ?? (existsSync(zkey) ? await askForEntropy() : '');
      await zKey.contribute(zkey, out, option('name'), entropy, logger);
      return true;
    },
  },
  {
    names: ['zkey beacon', 'zkb'],
    defaults: ['', '', '', ''],
    async run(zkey, out, hash, exponent) {
      await checkOutput(keyOutput(out));
      // snarkjs exits with 0 even if it rejects the hash or the exponent.
      return (await zKey.beacon(zkey, out, option('name'), hash, exponent, logger)) !== false;
    },
  },
  {
    // The help of snarkjs also lists `zkey verify r1cs` and `zkey verify init`, but it takes their last word for a file.
    names: ['zkey verify', 'zkv', 'zkvr'],
    defaults: [R1CS, PTAU, FINAL_KEY],
    run: (...files) => zKey.verifyFromR1cs(...files, logger),
  },
  {
    names: ['zkvi'],
    defaults: [INITIAL_KEY, PTAU, FINAL_KEY],
    run: (...files) => zKey.verifyFromInit(...files, logger),
  },
  {
    names: ['groth16 prove', 'g16p', 'zpw', 'zksnark proof', 'proof'],
    defaults: [FINAL_KEY, 'witness.wtns', PROOF, PUBLIC],
    run: (zkey, wtns, proof, signals) => writeProof(() => groth16.prove(zkey, wtns, logger), proof, signals),
  },
  {
    names: ['groth16 fullprove', 'g16f', 'g16i'],
    defaults: ['input.json', 'circuit.wasm', FINAL_KEY, PROOF, PUBLIC],
    run: (input, wasm, zkey, proof, signals) =>
      writeProof(() => groth16.fullProve(readJson(input), wasm, zkey, logger), proof, signals),
  },
  {
    names: ['groth16 verify', 'g16v', 'verify'],
    defaults: ['verification_key.json', PUBLIC, PROOF],
    run: (key, signals, proof) => groth16.verify(readJson(key), readJson(signals), readJson(proof), logger),
  },
  {
    names: ['zkey export solidityverifier', 'zkesv', 'generateverifier'],
    defaults: [FINAL_KEY, 'verifier.sol'],
    async run(zkey, path) {
      const output = { path, isEarlier: startsLike(/^\/\/ SPDX-License-Identifier: GPL-3\.0\s.*snarkJS/s) };
      await checkOutput(output);
      const templates = ['groth16', 'plonk', 'fflonk'].map((protocol) => [
        protocol,
        readFileSync(join(findSnarkjs().file, `../../templates/verifier_${protocol}.sol.ejs`), 'utf8'),
      ]);
      const content = await zKey.exportSolidityVerifier(zkey, Object.fromEntries(templates), logger);
      await writeOutputs({ ...output, content });
      return true;
    },
  },
  {
    names: ['zkey export soliditycalldata', 'zkesc', 'generatecall'],
    defaults: [PUBLIC, PROOF],
    async run(...files) {
      // biome-ignore lint/suspicious/noExplicitAny: the protocol determines the types, and each function checks them.
      const [signals, proof] = files.map(readJson<any>);
      if (proof?.protocol === 'groth16') print(await groth16.exportSolidityCallData(proof, signals));
      else if (proof?.protocol === 'plonk') print(await plonk.exportSolidityCallData(proof, signals));
      else if (proof?.protocol === 'fflonk') print(await fflonk.exportSolidityCallData(signals, proof));
      else
        throw new ZkraftError('file_invalid', [
          'Invalid Protocol',
          `the protocol in ${files[1]} must be groth16, plonk or fflonk`,
        ]);
      return true;
    },
  },
];

/** Returns the call that the arguments request, or undefined unless they are a valid use of one of the operations. */
function parse(): (() => Promise<boolean>) | undefined {
  for (const { names, defaults, run } of OPERATIONS) {
    const name = names
      .map((each) => each.split(' '))
      .find((parts) => parts.every((part, i) => part === words[i]?.toLowerCase()));
    if (name === undefined) continue;
    const given = words.slice(name.length);
    const parameters = [...given, ...defaults.slice(given.length)];
    if (option('help') || given.length > defaults.length || parameters.includes('')) return undefined;
    return () => run(...parameters);
  }
  return undefined;
}

async function runAndExit(call: () => Promise<boolean>): Promise<void> {
  // Node would exit with 0 if the operation never settled.
  process.exitCode = 1;
  let isOutputLost = false;
  completeWrites(process.stdout);
  process.stdout.on('error', ({ code, message }: NodeJS.ErrnoException) => {
    // A reader such as `grep -q` can close the pipe before the operation ends.
    if (code === 'EPIPE' || isOutputLost) return;
    isOutputLost = true;
    process.stderr.write(`standard output cannot be written (${message})\n`);
  });
  let isSuccess = false;
  try {
    isSuccess = await call();
  } catch (error) {
    logger.error(
      error instanceof ZkraftError
        ? `Error: ${error.lines.map(printable).join('\n')} [${error.code}]`
        : printable(String(error)),
    );
  }
  // An open standard input, or the threads of a forwarded call, would keep the process alive.
  process.stdout.write('', () => setImmediate(() => process.exit(isSuccess && !isOutputLost ? 0 : 1)));
}

const call = parse();
if (call) void runAndExit(call);
else createRequire(import.meta.url)(join(findSnarkjs().file, '../cli.cjs'));
