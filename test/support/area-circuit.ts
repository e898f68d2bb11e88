/** A test circuit that computes area = w * h. snarkjs generates its keys and a sample witness. */
import { sha256Hex } from '../../src/common/index.ts';
import { cachedCompile } from './compiled-circuits.ts';
import { cachedFixture } from './fixture-cache.ts';
import { inMemory, loadSnarkjs, smallPtau, snarkjsWtns } from './snarkjs-oracle.ts';

export const AREA_SOURCE = `pragma circom 2.1.6;
template Area() { signal input w; signal input h; signal output area; area <== w * h; }
component main = Area();`;

/** Returns the circuit's files. `input` and `wtns` give the public signal 42. The caller must call `closeSnarkjs`. */
export async function areaCircuit() {
  const input = { w: '6', h: '7' };
  const { r1cs, wasm } = await cachedCompile({ text: AREA_SOURCE });
  return await cachedFixture([sha256Hex(r1cs), sha256Hex(wasm), input], async () => {
    const { zKey } = await loadSnarkjs();
    const [uncontributed, contributed] = [inMemory(), inMemory()];
    await zKey.newZKey(inMemory(r1cs), inMemory(await smallPtau(3)), uncontributed);
    await zKey.contribute(uncontributed, contributed, 'test', 'entropy of a test');
    return {
      input,
      wasm,
      wtns: await snarkjsWtns(wasm, input),
      zkey: contributed.data as Uint8Array,
      verificationKey: await zKey.exportVerificationKey(contributed),
      uncontributedZkey: uncontributed.data as Uint8Array,
    };
  });
}
