/**
 * Runs the WebAssembly witness calculators that circom 2 generates.
 *
 * A calculator exchanges one field element at a time through its "shared RW memory", as 32-bit words with the least
 * significant first. The calculator identifies each signal by the hash of its name and cannot list the signals, so a
 * missing signal is detected only by counting values. The calculator computes the witness when the last input is set,
 * and reports failed constraints through `exceptionHandler`.
 *
 * Each run uses a new instance of the module. A calculator does not clear its signals, so in a reused instance a signal
 * that one run leaves unassigned would keep a private value from the previous run.
 *
 * The calculator's log output is discarded by default, because it may contain private values. A calculator can loop
 * forever, so the caller must either pass limits or run the calculator in a thread with a timeout.
 */
import { allocationError, type ErrorOptions, messageOf, R, viewOf, ZkraftError } from '../../common/core/index.ts';
import {
  type BinaryFile,
  isBelow,
  R_WORDS,
  readRange,
  SCALAR_BYTES,
  type Witness,
  witnessValue,
} from '../formats/index.ts';
import type { CircuitInput, InputSignal } from '../types.ts';
import {
  CHECK_CAUSES,
  type CheckReason,
  describeCallers,
  extendChain,
  type InstanceLine,
  type TemplateLine,
} from './call-chain.ts';
import { fnv1a64, inputError, readSignals, signalNameHash } from './input.ts';
import { type CalculatorImage, readInputTable } from './input-table.ts';
import { capModule, memoryExceeded } from './limits.ts';
import { PAGE_BYTES, readSections, writeSections } from './module.ts';
import { rewriteCalculator, type Sha256Hex, WIRE_BUFFER } from './rewrite.ts';
import { importMemory, keepMemory, type MemoryPages, SPARE_BYTES_MAX, takeMemory } from './spare-memory.ts';

export interface RunOptions {
  /** Optionally translates a failed constraint to a more specific error than `unsatisfied_constraint`. */
  readonly explain?: (failed: TemplateLine) => ZkraftError | undefined;
  /** Receives the output of the circuit's `log()` calls in pieces. The output can contain private values. */
  readonly onLog?: (text: string) => void;
}

/** Limits on a calculator that is not trusted. */
interface Limits {
  readonly memoryBytes: number;
  /** Calls `run`, and interrupts it with an error at the time limit. */
  withDeadline<T>(run: () => T): T;
}

/** What a calculator needs from the JavaScript runtime. */
export interface CalculatorHost {
  /** Recognizes circom's field routines, which are then replaced. Without it, the module runs unchanged. */
  readonly sha256Hex: Sha256Hex | undefined;
  readonly limits?: Limits | undefined;
  /** Frees unreachable memories. Without it, a memory that is no longer needed is wiped instead. */
  readonly collectGarbage?: () => void;
}

const ELEMENT_WORDS = 8;
/** Maximum size in bytes of a witness calculator's .wasm file. V8 cannot compile a larger module. */
const WASM_BYTES_MAX = 1024 * 1024 * 1024;
/** Maximum number of wires in a circuit. At 32 bytes per wire, the largest witness is 1 GiB. */
const WIRES_MAX = 1 << 25;
const MESSAGE_CHARS_MAX = 2_000;
/** The value with which `locateInput` marks an input. Unset signals are zero. */
const MARKER = 0x5bd1e995n;

/** The codes that `exceptionHandler` receives. */
const SIGNAL_NOT_FOUND = 1;
const TOO_MANY_VALUES = 2;
const SIGNAL_ALREADY_SET = 3;
const ASSERT_FAILED = 4;
const OUT_OF_MEMORY = 5;
/** The exceptions of the checks that circom 2.3 adds with `--sanity_check 3`. */
const FAILED_CHECKS: Readonly<Record<number, CheckReason>> = { 7: 'index', 8: 'division', 9: 'large_index' };

/**
 * The names that circom's `--prime` option gives to fields other than BN254's. Each key is the low 64 bits of the
 * modulus in hex, followed by the bit length of the modulus.
 */
const PRIME_NAMES: Readonly<Record<string, string>> = {
  'ffffffff00000001/255': 'bls12381',
  'a11800000000001/253': 'bls12377',
  'ffffffff00000001/64': 'goldilocks',
  '3c208c16d87cfd47/254': 'grumpkin',
  '992d30ed00000001/255': 'pallas',
  '8c46eb2100000001/255': 'vesta',
  'ffffffffffffffff/256': 'secq256r1',
};

interface CalculatorExports {
  readonly memory: WebAssembly.Memory;
  readonly getVersion: () => number;
  readonly getSharedRWMemoryStart: () => number;
  readonly init: (sanityCheck: number) => void;
  readonly setInputSignal: (hashHigh: number, hashLow: number, position: number) => void;
  /** Returns the number of values of an input signal. Not exported before circom 2.0.4. */
  readonly getInputSignalSize?: (hashHigh: number, hashLow: number) => number;
  readonly getRawPrime: () => void;
  readonly getFieldNumLen32: () => number;
  readonly getWitnessSize: () => number;
  /** Returns the total number of input values. Not exported before circom 2.0.2. */
  readonly getInputSize?: () => number;
  readonly getWitness: (wire: number) => void;
  readonly getMessageChar: () => number;
  /** Added by `rewriteCalculator`. */
  readonly readWires: (wire: number, end: number, sharedMemoryAt: number) => void;
}

const REQUIRED_EXPORTS: readonly (keyof CalculatorExports)[] = [
  'getVersion',
  'memory',
  'getSharedRWMemoryStart',
  'init',
  'setInputSignal',
  'getRawPrime',
  'getFieldNumLen32',
  'getWitnessSize',
  'getWitness',
  'getMessageChar',
];

/** Shortens text that may quote names from the module, and replaces control and non-ASCII characters. */
const printable = (text: string): string => text.slice(0, 300).replace(/[^ -~]/g, '?');

const integerOf = (words: Uint32Array): bigint => words.reduceRight((high, word) => (high << 32n) | BigInt(word), 0n);

const invalidCalculator = (reason: string, options?: ErrorOptions): ZkraftError =>
  new ZkraftError(
    'circuit_wasm_invalid',
    `the wasm file is not a valid circom 2 witness calculator for BN254: ${printable(reason)}`,
    {
      field: 'wasm',
      remedy: 'use a complete, unchanged copy of the .wasm file that circom --wasm --prime bn128 writes',
      ...options,
    },
  );

/** Checks a calculator's signature and size. V8's error would quote the first bytes, which could be a private input. */
function checkModuleFile(file: BinaryFile): void {
  if (String.fromCharCode(...readRange(file, { offset: 0, length: Math.min(file.length, 4) })) !== '\0asm')
    throw invalidCalculator('it is not a WebAssembly module', { details: { reason: 'signature' } });
  if (file.length > WASM_BYTES_MAX) throw invalidCalculator(`it has ${file.length} bytes, more than ${WASM_BYTES_MAX}`);
}

/** Returns the contents of a calculator's file. Throws `circuit_wasm_invalid` before it reads a file of another kind. */
export function readCalculator(file: BinaryFile): Uint8Array {
  checkModuleFile(file);
  return readRange(file);
}

/** The exception that `exceptionHandler` throws to unwind the WebAssembly stack. */
class CalculatorException extends Error {
  readonly exceptionCode: number;
  constructor(exceptionCode: number) {
    super(`exception ${exceptionCode}`);
    this.exceptionCode = exceptionCode;
  }
}

export class PortableCalculator {
  readonly wires: number;
  /** Whether zkraft's field routines replace the calculator's own. */
  readonly isRewritten: boolean;
  readonly #module: WebAssembly.Module;
  readonly #limits: Limits | undefined;
  readonly #collectGarbage: CalculatorHost['collectGarbage'];
  /** The size of the module's memory, if the module imports it. */
  readonly #pages: MemoryPages | undefined;
  #memoryBytes = 0;
  /**
   * The instance that the constructor created for validation. The first run uses this instance and clears this field.
   */
  #unused: CalculatorInstance | undefined;

  /**
   * Compiles and validates the WebAssembly module synchronously. Throws `circuit_wasm_invalid`, `circuit_wasm_outdated`
   * or `out_of_memory`.
   */
  constructor(wasm: Uint8Array, { sha256Hex, limits, collectGarbage }: CalculatorHost) {
    this.#limits = limits;
    this.#collectGarbage = collectGarbage;
    checkModuleFile(wasm);
    try {
      const rewritten = sha256Hex && rewriteCalculator(wasm, sha256Hex);
      this.isRewritten = rewritten !== undefined;
      const sections = rewritten ?? (limits && readSections(wasm));
      if (sections && limits) capModule(sections, limits.memoryBytes);
      this.#pages = rewritten && importMemory(rewritten);
      this.#module = new WebAssembly.Module((sections ? writeSections(sections) : wasm) as Uint8Array<ArrayBuffer>);
    } catch (error) {
      throw moduleError(error);
    }
    this.wires = this.#withInstance((instance) => {
      // Do not keep an untrusted instance, because the exports that validation calls may fill the instance's memory.
      if (limits === undefined) this.#unused = instance;
      return instance.checkParameters();
    });
  }

  /** The largest WebAssembly memory, in bytes, that a successful call has needed so far. */
  get memoryBytes(): number {
    return this.#memoryBytes;
  }

  /**
   * Computes the witness. Throws `invalid_input`, `unsatisfied_constraint` (or the error from `options.explain`),
   * `out_of_memory`, or `circuit_wasm_invalid` if the module malfunctions.
   */
  run(input: CircuitInput, options: RunOptions = {}): Witness {
    const signals = readSignals(input);
    return this.#withInstance((instance) => {
      instance.compute(signals, options);
      return requireFieldElements(instance.readWitness(this.wires, this.isRewritten));
    });
  }

  /** Makes the checks of `run` on the names, lengths and values of an input, but computes nothing. Throws `invalid_input`. */
  checkInput(input: CircuitInput): void {
    const signals = readSignals(input);
    this.#withInstance((instance) => instance.checkLengths(signals));
  }

  /**
   * Reads the inputs of a circuit with `publics` public signals from the calculator's input table, in position
   * order. Returns undefined if the table is not recognized.
   */
  inputs(publics: number): InputSignal[] | undefined {
    return this.#withInstance((instance) => readInputTable(instance.image(this.wires), publics));
  }

  /**
   * Finds a public input without using the input table, by setting only the input's first value and observing which
   * wire changes. Returns undefined if `name` is not a public input. Calculators before circom 2.0.4 do not report the
   * length.
   */
  locateInput(name: string, publics: number): { position: number; length: number | undefined } | undefined {
    return this.#withInstance((instance) => {
      const length = instance.mark(name);
      const witness = instance.readWitness(publics + 1, false);
      // If the circuit has only one input value, the outputs have now been computed and may also equal `MARKER`.
      // Outputs precede the public inputs, so search backwards.
      for (let wire = publics; wire > 0; wire--) {
        if (witnessValue(witness, wire) === MARKER) return { position: wire - 1, length };
      }
      return undefined;
    });
  }

  /** Calls `use` with an instance that has seen no input. All code of the module runs inside this method. */
  #withInstance<T>(use: (instance: CalculatorInstance) => T): T {
    let instance: CalculatorInstance | undefined;
    const run = (): T => {
      instance =
        this.#unused ?? new CalculatorInstance(this.#module, this.#limits, this.#pages && takeMemory(this.#pages));
      this.#unused = undefined;
      const result = use(instance);
      this.#memoryBytes = Math.max(this.#memoryBytes, instance.memoryBytes);
      return result;
    };
    const attempt = (): T => {
      try {
        return this.#limits ? this.#limits.withDeadline(run) : run();
      } catch (error) {
        // The stack trace of the original error would keep the instance and its memory alive.
        throw ZkraftError.fromJSON(moduleError(error).toJSON());
      }
    };
    const release = (): number => {
      if (instance === undefined || instance === this.#unused) return 0;
      const { memory, memoryBytes } = instance;
      const isKept = memory && this.#pages && keepMemory(memory, this.#pages);
      if (!isKept && !this.#collectGarbage) instance.wipe();
      instance = undefined;
      return memoryBytes;
    };
    // The two helpers have returned when the collection runs, so no stack frame refers to the instance. Smaller
    // instances are left to V8, which collects after about 64 MiB, because a forced collection takes milliseconds.
    try {
      return attempt();
    } finally {
      if (release() > SPARE_BYTES_MAX) this.#collectGarbage?.();
    }
  }
}

/** Checks the range of every value, because the prover's kernels derive memory addresses from the values. */
function requireFieldElements(witness: Witness): Witness {
  const view = viewOf(witness.values);
  for (let at = 0; at < view.byteLength; at += SCALAR_BYTES) {
    if (isBelow(view, at, R_WORDS)) continue;
    witness.values.fill(0);
    throw invalidCalculator('it produced a value that is not a field element');
  }
  return witness;
}

/** Converts an exception that does not depend on the input to a coded error. */
function moduleError(error: unknown): ZkraftError {
  if (error instanceof ZkraftError) return error;
  return allocationError(error) ?? invalidCalculator(messageOf(error), { cause: error });
}

/** An instance of a calculator's module, which computes at most one witness. */
class CalculatorInstance {
  /** The memory that the module imports, if it does not define its own. */
  readonly memory: WebAssembly.Memory | undefined;
  readonly #exports: CalculatorExports;
  readonly #limits: Limits | undefined;
  /** The failed constraint, followed by its callers. */
  readonly #chain: InstanceLine[] = [];
  #onLog: RunOptions['onLog'];
  #isInLogLine = false;

  constructor(module: WebAssembly.Module, limits: Limits | undefined, memory: WebAssembly.Memory | undefined) {
    this.memory = memory;
    this.#limits = limits;
    const recordMessage = (): void => extendChain(this.#chain, this.#takeMessage());
    const imports = WebAssembly.Module.imports(module);
    // In early releases of circom 2.0, `log()` takes one value, and the calculator does not end the line.
    const endsLines = imports.some(({ name }) => name === 'writeBufferMessage');
    const runtime = {
      exceptionHandler: (code: number) => {
        // Early releases of circom 2.0 leave the message in the buffer without calling `printErrorMessage`.
        recordMessage();
        throw new CalculatorException(code);
      },
      printErrorMessage: recordMessage,
      writeBufferMessage: () => this.#log(this.#takeMessage()),
      showSharedRWMemory: () => {
        if (this.#onLog === undefined) return;
        this.#log(String(integerOf(this.#sharedWords())));
        if (!endsLines) this.#log('\n');
      },
      printDebug: () => {},
      ...(memory && { memory }),
    };
    const exported = new Map(WebAssembly.Module.exports(module).map(({ name, kind }) => [name, kind]));
    if (exported.has('getPWitness')) {
      throw new ZkraftError('circuit_wasm_outdated', 'the wasm file was compiled by circom 1', {
        field: 'wasm',
        remedy:
          'compute a .wtns file with snarkjs wtns calculate and pass that file with --wtns (library: proveWitness); for a network, add the circuit without --wasm',
      });
    }
    for (const { module: from, name } of imports) {
      if (from !== 'runtime' || !Object.hasOwn(runtime, name)) throw invalidCalculator(`it imports ${from}.${name}`);
    }
    const missing = REQUIRED_EXPORTS.find((name) => exported.get(name) !== (name === 'memory' ? name : 'function'));
    if (missing) throw invalidCalculator(`it does not export ${missing}`);
    // The export names were checked above. Assume that the exports have the signatures that circom generates.
    this.#exports = new WebAssembly.Instance(module, { runtime }).exports as unknown as CalculatorExports;
  }

  get memoryBytes(): number {
    return this.#exports.memory.buffer.byteLength;
  }

  wipe(): void {
    new Uint8Array(this.#exports.memory.buffer).fill(0);
  }

  image(wires: number): CalculatorImage {
    const { getSharedRWMemoryStart, getInputSize, memory } = this.#exports;
    const sharedMemoryAt = getSharedRWMemoryStart();
    const inputValues = getInputSize?.();
    const hasLengths = this.#exports.getInputSignalSize !== undefined;
    return { memory: new DataView(memory.buffer), sharedMemoryAt, hasLengths, inputValues, wires };
  }

  /** Sets the first value of an input to `MARKER`. Returns the length of the input, if the calculator reports it. */
  mark(name: string): number | undefined {
    const { high, low } = fnv1a64(name);
    this.#exports.init(0);
    this.#sharedWords().fill(0)[0] = Number(MARKER);
    try {
      this.#exports.setInputSignal(high, low, 0);
    } catch {
      // Either the name is unknown and no wire has changed, or the circuit rejected the value after storing it.
    }
    return this.#exports.getInputSignalSize?.(high, low);
  }

  /** Checks the compiler version and the field, and returns the number of wires. */
  checkParameters(): number {
    const { getVersion, getFieldNumLen32, getRawPrime, getWitnessSize } = this.#exports;
    if (getVersion() !== 2) throw invalidCalculator(`it was compiled by circom ${getVersion()}`);
    getRawPrime();
    const prime = integerOf(this.#sharedWords().subarray(0, getFieldNumLen32()));
    if (prime !== R || getFieldNumLen32() !== ELEMENT_WORDS) {
      const name = PRIME_NAMES[`${BigInt.asUintN(64, prime).toString(16)}/${prime.toString(2).length}`];
      const field = name === undefined ? 'a different prime field' : `the prime field ${name}`;
      throw invalidCalculator(`it uses ${field}`, { remedy: 'compile the circuit with --prime bn128' });
    }
    const wires = getWitnessSize();
    if (wires >= 1 && wires <= WIRES_MAX) return wires;
    throw invalidCalculator(`it has ${wires} wires, and zkraft supports 1 to ${WIRES_MAX}`, {
      remedy: 'use a smaller circuit',
    });
  }

  /** Sets every input. The last input makes the calculator evaluate the circuit. */
  compute(signals: ReadonlyMap<string, readonly bigint[]>, options: RunOptions): void {
    this.checkLengths(signals);
    this.#onLog = options.onLog;
    let current = 'input';
    try {
      this.#exports.init(1);
      for (const [name, values] of signals) {
        current = name;
        const { high, low } = fnv1a64(name);
        values.forEach((value, position) => {
          const words = this.#sharedWords().fill(0);
          for (let i = 0, rest = value; rest > 0n; i++, rest >>= 32n) words[i] = Number(rest & 0xffffffffn);
          this.#exports.setInputSignal(high, low, position);
        });
      }
    } catch (error) {
      throw this.#explain(error, current, options);
    }
    if (this.#exports.getInputSize === undefined && this.#expectsMoreValues()) {
      throw inputError('input', 'has fewer values than the circuit expects: a signal is missing or too short');
    }
  }

  readWitness(wires: number, isRewritten: boolean): Witness {
    const { getWitness, readWires, memory } = this.#exports;
    const element = this.#sharedWords();
    const words = new Uint32Array(wires * ELEMENT_WORDS);
    let wire = 0;
    if (isRewritten) {
      const buffer = new Uint32Array(memory.buffer, WIRE_BUFFER.at, WIRE_BUFFER.wires * ELEMENT_WORDS);
      for (; wire + WIRE_BUFFER.wires <= wires; wire += WIRE_BUFFER.wires) {
        readWires(wire, wire + WIRE_BUFFER.wires, element.byteOffset);
        words.set(buffer, wire * ELEMENT_WORDS);
      }
    }
    for (; wire < wires; wire++) {
      getWitness(wire);
      words.set(element, wire * ELEMENT_WORDS);
    }
    return { wires, values: new Uint8Array(words.buffer) };
  }

  /**
   * Returns a view of the shared RW memory. Evaluating the circuit can grow the WebAssembly memory, which detaches the
   * view.
   */
  #sharedWords(): Uint32Array {
    return new Uint32Array(this.#exports.memory.buffer, this.#exports.getSharedRWMemoryStart(), ELEMENT_WORDS);
  }

  /**
   * Validates the names, lengths and completeness of the inputs, to the extent that the calculator reports the expected
   * input sizes.
   */
  checkLengths(signals: ReadonlyMap<string, readonly bigint[]>): void {
    const { getInputSignalSize, getInputSize, getWitnessSize } = this.#exports;
    // Before circom 2.0.4, only the input table has the lengths. The surplus values of one signal would fill the next.
    const table = getInputSignalSize ? undefined : readInputTable(this.image(getWitnessSize()), 0);
    const lengths = table && new Map(table.map(({ nameHash, length }) => [nameHash, length]));
    let given = 0;
    for (const [name, { length }] of signals) {
      const { high, low } = fnv1a64(name);
      // The size is 0 both for an unknown name and for an empty array of signals.
      const size = getInputSignalSize?.(high, low) ?? lengths?.get(signalNameHash(name)) ?? length;
      if (length !== size) {
        if (size <= 0) throw unknownSignal(name);
        throw inputError(name, `has ${length} values; the circuit expects ${size}`, { expected: size, given: length });
      }
      given += length;
    }
    const expected = getInputSize?.() ?? given;
    if (given === expected) return;
    const problem = given < expected ? 'a signal is missing' : 'a signal is repeated, unknown or too long';
    const names = [...signals.keys()].join(', ').slice(0, MESSAGE_CHARS_MAX) || 'none';
    throw inputError(
      'input',
      `has ${given} values, but the circuit expects ${expected}: ${problem} (given: ${names})`,
      { expected, given, reason: 'total' },
    );
  }

  /**
   * Returns true if inputs are still missing. To find out, this method sets one extra value. The calculator rejects
   * that value with `TOO_MANY_VALUES` only if all inputs are already set.
   */
  #expectsMoreValues(): boolean {
    try {
      this.#exports.setInputSignal(0, 1, 0);
      return true;
    } catch (error) {
      return !(error instanceof CalculatorException && error.exceptionCode === TOO_MANY_VALUES);
    }
  }

  /** Passes on one argument of a `log()` call, or the line feed that ends the call. */
  #log(item: string): void {
    const isEnd = item === '\n';
    this.#onLog?.(isEnd ? item : `${this.#isInLogLine ? ' ' : ''}${printable(item)}`);
    this.#isInLogLine = !isEnd;
  }

  #takeMessage(): string {
    let text = '';
    for (let taken = 0; taken < MESSAGE_CHARS_MAX; taken++) {
      const char = this.#exports.getMessageChar();
      if (char === 0) break;
      text += String.fromCharCode(char & 0xff);
    }
    return text;
  }

  /**
   * Returns `out_of_memory` if the host cannot provide the memory that the limit allows. The calculator itself sees only
   * that its memory did not grow. The added pages are never touched.
   */
  #hostMemoryError({ memoryBytes }: Limits): ZkraftError | undefined {
    try {
      this.#exports.memory.grow(Math.floor((memoryBytes - this.memoryBytes) / PAGE_BYTES));
      return undefined;
    } catch (error) {
      return allocationError(error);
    }
  }

  /** Returns the error for an operation that the input has made impossible. */
  #checkError(reason: CheckReason): ZkraftError {
    const chain = this.#chain.map(({ template, line }) => ({ template, line }));
    const [first, ...callers] = chain;
    if (first === undefined) return unsatisfied(`: ${CHECK_CAUSES[reason]}`, { reason });
    // For a positive index beyond 32 bits, a calculator reports only the callers.
    const within = reason === 'large_index' ? 'in or below' : 'in';
    return unsatisfied(
      `: ${CHECK_CAUSES[reason]} ${within} template ${first.template}, line ${first.line}${describeCallers(callers)}`,
      { reason, chain, instances: this.#chain.map(({ instance }) => instance) },
    );
  }

  /** Returns a coded error for an exception that the calculator threw while the signal `name` was being set. */
  #explain(error: unknown, name: string, options: RunOptions): ZkraftError {
    if (!(error instanceof CalculatorException)) {
      if (/(divide|remainder) by zero/.test(String(error))) return this.#checkError('division');
      return (
        allocationError(error) ??
        new ZkraftError(
          'circuit_wasm_invalid',
          `the witness calculator crashed (${printable(String(error))}); either the wasm file is damaged, or the circuit derives an ` +
            'out-of-range array index or recursion depth from this input',
          {
            field: 'wasm',
            cause: error,
            remedy: 'to locate a wrong index, compile with circom 2.3 or later and --prime bn128 --sanity_check 3',
          },
        )
      );
    }
    const reason = FAILED_CHECKS[error.exceptionCode];
    if (reason !== undefined) return this.#checkError(reason);
    switch (error.exceptionCode) {
      case SIGNAL_NOT_FOUND:
        return unknownSignal(name);
      case TOO_MANY_VALUES:
      case SIGNAL_ALREADY_SET:
        return inputError('input', `has more values than the circuit expects, in or before the signal ${name}`, {
          reason: 'total',
        });
      case OUT_OF_MEMORY:
        if (this.#limits) return this.#hostMemoryError(this.#limits) ?? memoryExceeded(this.#limits.memoryBytes);
        return new ZkraftError(
          'out_of_memory',
          'the witness calculator could not grow its WebAssembly memory, which is limited to 4 GiB',
          {
            remedy:
              "free memory, or compute a .wtns file with circom's C++ witness generator and pass that file with --wtns",
          },
        );
      case ASSERT_FAILED: {
        const [failed, ...callers] = this.#chain.map(({ template, line }) => ({ template, line }));
        if (failed === undefined) return unsatisfied('');
        return (
          options.explain?.(failed) ??
          unsatisfied(
            `: the constraint in template ${failed.template}, line ${failed.line}, fails${describeCallers(callers)}`,
            { chain: [failed, ...callers], instances: this.#chain.map(({ instance }) => instance) },
          )
        );
      }
      default:
        return invalidCalculator(`it stopped with exception ${error.exceptionCode}`, { cause: error });
    }
  }
}

const unknownSignal = (name: string): ZkraftError =>
  inputError(name, 'is not an input of this circuit', { expected: 0 });

const unsatisfied = (detail: string, details?: ZkraftError['details']): ZkraftError =>
  new ZkraftError('unsatisfied_constraint', `the inputs do not satisfy the circuit${detail}`, {
    field: 'input',
    details,
  });

/** Throws `circuit_wasm_invalid` unless the witness calculator and the proving key have the same number of wires. */
export function requireSameCircuit(calculator: PortableCalculator, key: { readonly wires: number }): void {
  if (calculator.wires === key.wires) return;
  throw new ZkraftError(
    'circuit_wasm_invalid',
    `the witness calculator and the zkey belong to different circuits: they have ${calculator.wires} and ${key.wires} wires`,
    {
      field: 'wasm',
      details: { reason: 'wires', expected: key.wires, given: calculator.wires },
      remedy: 'use the two files from the same compilation, because --O0, --O1 and --O2 give different wires',
    },
  );
}
