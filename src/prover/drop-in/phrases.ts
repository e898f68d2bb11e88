/**
 * The phrases with which snarkjs 0.7.6 reports bad input, and which the tests of projects match. Each follows from an
 * error's code, field and details, so none can contain an input value.
 */
import { BEACON_BYTES_MAX, type ErrorDetails, printable, systemCodeOf, ZkraftError } from '../../common/core/index.ts';
import { toFileSource, type ZKArtifact } from './arguments.ts';

/** The file arguments of a call, by the `field` that their errors have. */
type Files = Readonly<Record<string, ZKArtifact>>;

/** Adds the calculator's lines to the text that circom's witness_calculator.js has for an exception. */
function exceptionPhrase(text: string, { chain = [], instances = [] }: ErrorDetails): string {
  const lines = chain.map(({ template, line }, i) =>
    template === '' ? '' : `Error in template ${template}_${instances[i]} line: ${line}\n`,
  );
  return `Error: ${text} ${lines.join('')}`;
}

function lengthPhrase(
  signal: string,
  { expected, given = Number.POSITIVE_INFINITY }: ErrorDetails,
): string | undefined {
  if (expected === undefined) return undefined;
  const phrase = `${given < expected ? 'Not enough' : 'Too many'} values for input signal ${printable(signal)}`;
  if (expected > 0) return phrase;
  // zkraft reads an object as a bus, whose fields are then unknown signals.
  if (signal.includes('.')) return 'Cannot convert [object Object] to a BigInt';
  // The phrase for an unknown signal depends on the version of circom.
  return `${phrase}\nSignal ${printable(signal)} not found\nSignal not found.`;
}

function phraseOf({ code, field = '', details, cause }: ZkraftError, files: Files): string | undefined {
  const { reason, expected = 0, given = 0 } = details;
  const file = toFileSource(files[field] ?? field);
  const path = typeof file === 'string' ? file : field;
  switch (reason) {
    case 'total':
      return given < expected
        ? `Not all inputs have been set. Only ${given} out of ${expected}`
        : 'Too many signals set.';
    case 'shape':
      return 'Cannot convert undefined or null to object';
    case 'null':
    case 'undefined':
    case 'text':
      return `Cannot convert ${reason} to a BigInt`;
    case 'fraction':
      return `The number in ${field} cannot be converted to a BigInt because it is not an integer`;
    case 'division':
      // Without the checks of circom 2.3, the division traps and has no line.
      return details.chain ? exceptionPhrase('Division by zero error.', details) : 'RuntimeError: divide by zero';
    case 'index':
      return exceptionPhrase('Out of bounds array access.', details);
    case 'large_index':
      return exceptionPhrase('Failed to convert field number to int32 in an array access.', details);
    case 'wires':
      return `Invalid witness length. Circuit: ${expected}, witness: ${given}`;
    case 'signature':
      return field === 'wasm' ? 'WebAssembly.compile(): expected magic word' : `${path}: Invalid File format`;
    case 'version':
      return 'Version not supported';
    case 'truncated':
      return 'Reading out of bounds';
    case 'curve':
      return code === 'wtns_invalid'
        ? 'Curve of the witness does not match the curve of the proving key'
        : 'r1cs curve does not match powers of tau ceremony curve';
    case 'small':
      return 'circuit too big for this power of tau ceremony.';
    case 'unprepared':
      return 'Powers of tau is not prepared.';
  }
  switch (code) {
    case 'unsatisfied_constraint':
      return exceptionPhrase('Assert Failed.', details);
    case 'invalid_input':
      return lengthPhrase(field, details);
    case 'zkey_invalid':
      return field === 'protocol' ? 'zkey file is not groth16' : undefined;
    case 'vkey_invalid':
      return field === 'curve' ? 'Curve not supported' : undefined;
    case 'proof_malformed':
      return 'Proof commitments are not valid.';
    case 'public_signals_malformed':
      // snarkjs checks each signal, but not their number.
      return field === 'public signals' ? 'Invalid proof' : 'Public inputs are not valid.';
    default:
      // An input file, or the directory of the output, is missing.
      return field in files && systemCodeOf(cause) === 'ENOENT'
        ? `ENOENT: no such file or directory, open '${path}'`
        : undefined;
  }
}

/** Returns the phrase for the `invalid_input` of a beacon whose hash has `bytes` bytes. */
export function beaconPhrase({ field }: ZkraftError, bytes: number): string {
  if (field !== 'hash') return 'Invalid numIterationsExp. (Must be between 10 and 63)';
  if (bytes > 0) return `Maximum length of beacon hash is ${BEACON_BYTES_MAX} bytes`;
  return 'Invalid Beacon Hash. (It must be a valid hexadecimal sequence)';
}

/** Returns an error whose message is the phrase of snarkjs, and then zkraft's on a new line. Without a phrase, returns `error`. */
export function withPhrase<Thrown>(error: Thrown, files: Files = {}): Thrown | ZkraftError {
  if (!(error instanceof ZkraftError)) return error;
  const phrase = phraseOf(error, files)?.replace(/\n$/, '');
  const { code, message, field, cause } = error;
  return phrase === undefined
    ? error
    : new ZkraftError(code, [...phrase.split('\n'), message], { field, cause, quotes: error });
}
