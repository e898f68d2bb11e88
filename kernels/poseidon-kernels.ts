/**
 * Generates `poseidon2_trace(z, trace, left, right, parameters, work)`, which computes one Poseidon hash per lane and
 * records the S-box values for witness generation. A pack holds one field element per SIMD lane.
 * All arguments are addresses:
 * - `z`: the pack that receives the hashes.
 * - `trace`: the packs that receive the S-box values.
 * - `left`, `right`: the two input packs.
 * - `parameters`: the Poseidon constants.
 * - `work`: 6 scratch packs.
 *
 * See src/prover/kernels/poseidon-trace.ts for the layout of the trace and the constants, and hash-kernels.ts for a
 * faster kernel that records no trace.
 *
 * Partial rounds use sparse matrices, so each partial round takes one S-box, one three-term dot product and two
 * multiply-adds.
 */

import {
  POSEIDON_FULL_ROUNDS,
  POSEIDON_PARTIAL_ROUNDS,
  POSEIDON_WIDTH as WIDTH,
} from '../src/prover/bn254/poseidon.ts';
import {
  FULL_ROUND_PACKS,
  SBOX_OUTPUT_OFFSET,
  SBOX_PACKS,
  TRACE_PARAMETERS_OFFSET,
} from '../src/prover/kernels/poseidon-trace.ts';
import { get, plus, step } from './control.ts';
import type { FieldOptions } from './field-kernels.ts';
import { kernelFunction } from './wat.ts';

export function poseidonKernels<E>(options: FieldOptions<E>): string[] {
  const { name, modulus, representation, target, pool } = options;
  const { packBytes } = representation;
  const dot = (count: number): string =>
    kernelFunction(`${name}_dot${count}`, ['z', 'x', 'm'], target, pool, (ir) => {
      const F = representation.arithmetic(ir, modulus);
      const pairs = Array.from(
        { length: count },
        (_, i) => [F.load('x', 'stored', i * packBytes), F.load('m', 'reduced', i * packBytes)] as const,
      );
      F.store('z', F.reduce(F.sumOfProducts(pairs)), 'reduced');
    });
  return [
    dot(2),
    dot(WIDTH),
    // Computes z = (x + k)^5 for a state element x and its round constant k. Also writes x + k, its square and its
    // fourth power to three packs at address t.
    kernelFunction(`${name}_pow5trace`, ['z', 'x', 'k', 't'], target, pool, (ir) => {
      const F = representation.arithmetic(ir, modulus);
      const sum = F.reduce(F.lazyAdd(F.load('x', 'reduced'), F.load('k', 'reduced')));
      const square = F.square(sum);
      const fourth = F.square(square);
      F.store('z', F.mul(fourth, sum), 'stored');
      F.store('t', sum, 'reduced');
      F.store('t', square, 'stored', packBytes);
      F.store('t', fourth, 'stored', 2 * packBytes);
    }),
    kernelFunction(`${name}_muladd`, ['z', 'x', 'w', 'y'], target, pool, (ir) => {
      const F = representation.arithmetic(ir, modulus);
      const product = F.mul(F.load('x', 'stored'), F.load('w', 'reduced'));
      F.store('z', F.reduce(F.lazyAdd(product, F.load('y', 'reduced'))), 'reduced');
    }),
    tracedHash(name, packBytes),
  ];
}

/**
 * Generates `poseidon2_trace`. The local `at` points to the current round's parameters. The local `after` points to the
 * constants that the kernel adds to a full round's S-box outputs when recording those outputs in the trace.
 */
function tracedHash(field: string, packBytes: number): string {
  const call = (suffix: string, ...args: readonly string[]): string => `(call $${field}_${suffix} ${args.join(' ')})`;
  const skip = (variable: string, packs: number): string => step(variable, packs * packBytes);
  /** Returns the address of state element i in `work`, which holds the state followed by the three S-box outputs. */
  const state = (i: number): string => plus(get('work'), i * packBytes);
  const sboxOutput = (i: number): string => plus(get('work'), (WIDTH + i) * packBytes);
  const parameter = (i: number): string => plus(get('at'), i * packBytes);
  const trace = (i: number): string => plus(get('trace'), i * packBytes);
  const elements = [0, 1, 2];

  const sbox = (i: number): string => call('pow5trace', sboxOutput(i), state(i), parameter(i), trace(SBOX_PACKS * i));
  const mix = elements.map((i) =>
    call(`dot${WIDTH}`, state(i), sboxOutput(0), plus(get('matrix'), i * WIDTH * packBytes)),
  );
  const after = elements.map((i) =>
    call('add', trace(SBOX_OUTPUT_OFFSET + i), sboxOutput(i), plus(get('after'), i * packBytes)),
  );
  const fullRounds = (label: string): string => `
    (local.set $rounds (i32.const ${POSEIDON_FULL_ROUNDS / 2}))
    (loop $${label}
      ${[...elements.map(sbox), ...after, ...mix].join('\n      ')}
      ${skip('trace', FULL_ROUND_PACKS)} ${skip('after', WIDTH)} ${skip('at', WIDTH)}
      ${step('rounds', -1)}
      (br_if $${label} ${get('rounds')}))`;

  // A partial round has six parameters: the round constant, the three entries of the sparse matrix's first row, and the
  // other two entries of the matrix's first column.
  const partialRound = [
    sbox(0),
    skip('trace', SBOX_PACKS),
    call('copy', sboxOutput(1), state(1)),
    call('copy', sboxOutput(2), state(2)),
    call(`dot${WIDTH}`, state(0), sboxOutput(0), parameter(1)),
    call('muladd', state(1), sboxOutput(0), parameter(4), sboxOutput(1)),
    call('muladd', state(2), sboxOutput(0), parameter(5), sboxOutput(2)),
  ];

  return `(func $poseidon2_trace (export "poseidon2_trace")
  (param $z i32) (param $trace i32) (param $left i32) (param $right i32) (param $parameters i32) (param $work i32)
  (local $at i32) (local $matrix i32) (local $rounds i32) (local $after i32)
    (local.set $after ${plus(get('parameters'), TRACE_PARAMETERS_OFFSET * packBytes)})
    (local.set $matrix ${get('parameters')})
    (local.set $at ${plus(get('parameters'), WIDTH * WIDTH * packBytes)})
    (memory.fill ${state(0)} (i32.const 0) (i32.const ${packBytes}))
    ${call('copy', state(1), get('left'))}
    ${call('copy', state(2), get('right'))}
    ${fullRounds('first')}
    (local.set $rounds (i32.const ${POSEIDON_PARTIAL_ROUNDS}))
    (loop $partial
      ${partialRound.join('\n      ')}
      ${skip('at', 6)} ${step('rounds', -1)}
      (br_if $partial ${get('rounds')}))
    ${call('copy', sboxOutput(1), state(1))}
    ${call('copy', sboxOutput(2), state(2))}
    ${call('dot2', state(1), sboxOutput(1), parameter(0))}
    ${call('dot2', state(2), sboxOutput(1), parameter(2))}
    ${skip('at', 4)}
    ${fullRounds('last')}
    ${call('copy', get('z'), state(0))})`;
}
