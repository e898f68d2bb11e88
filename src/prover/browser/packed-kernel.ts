/**
 * Rearranges a kernel module so that deflate compresses it to a twentieth of its size, instead of a third. The page's
 * script can then contain both modules.
 *
 * The kernels are straight-line code that stores each result in a new local variable. Their instructions repeat, but the
 * indices of the variables do not, which hides the repetition. This format therefore moves the indices out of the code, and
 * replaces each with a word that does repeat:
 * - for `local.set` and `local.tee`, the difference from the index that was last set;
 * - for `local.get`, the index's position among the recently used ones (move-to-front coding).
 *
 * The format does not parse the module. It takes any byte that equals one of these opcodes for an instruction, which can
 * cost space but never changes the result. It consists of the number of words (32 bits, little-endian), the low bytes of the
 * words, their high bytes, and the remaining code.
 */

const LOCAL_GET = 0x20;
const LOCAL_TEE = 0x22;
/** In LEB128, this bit says that another byte follows. */
const CONTINUES = 0x80;
/** Number of recent indices that a `local.get` can refer to. A larger word is an index plus this number. */
const RECENT = 256;
const COUNT_BYTES = 4;

const takesIndex = (byte: number): boolean => byte >= LOCAL_GET && byte <= LOCAL_TEE;

/** The state that packing and unpacking both derive from the indices so far. */
class IndexHistory {
  readonly #recent = new Uint16Array(RECENT);
  #lastSet = 0;

  wordOf(opcode: number, index: number): number {
    if (opcode !== LOCAL_GET) return (index - this.#lastSet) & 0xffff;
    const position = this.#recent.indexOf(index);
    return position < 0 ? RECENT + index : position;
  }

  /** Returns the index that `word` stands for, and records its use. */
  take(opcode: number, word: number): number {
    const isRecent = opcode === LOCAL_GET && word < RECENT;
    let index = word - RECENT;
    if (isRecent) index = this.#recent[word] as number;
    if (opcode !== LOCAL_GET) {
      index = (this.#lastSet + word) & 0xffff;
      this.#lastSet = index;
    }
    this.#recent.copyWithin(1, 0, isRecent ? word : RECENT - 1);
    this.#recent[0] = index;
    return index;
  }
}

/** The build calls this function, and then deflates the result. */
export function packKernel(module: Uint8Array): Uint8Array {
  const history = new IndexHistory();
  const code: number[] = [];
  const words: number[] = [];
  for (let at = 0; at < module.length; ) {
    const opcode = module[at++] as number;
    code.push(opcode);
    // An index has up to two bytes. Once the words run out, `unpackKernel` copies the rest of the code.
    if (!takesIndex(opcode) || at + 2 > module.length) continue;
    let index = module[at++] as number;
    // The result is 128 more than the number in LEB128, so that it also determines the number of bytes.
    if (index >= CONTINUES) index += CONTINUES * (module[at++] as number);
    const word = history.wordOf(opcode, index);
    history.take(opcode, word);
    words.push(word);
  }
  const packed = Uint8Array.from([0, 0, 0, 0, ...words, ...words.map((word) => word >> 8), ...code]);
  new DataView(packed.buffer).setUint32(0, words.length, true);
  return packed;
}

/** Reverses `packKernel`. */
export function unpackKernel(packed: Uint8Array): Uint8Array {
  const history = new IndexHistory();
  const count = new DataView(packed.buffer, packed.byteOffset).getUint32(0, true);
  const module = new Uint8Array(packed.length);
  let length = 0;
  let taken = 0;
  for (let at = COUNT_BYTES + 2 * count; at < packed.length; at++) {
    const opcode = packed[at] as number;
    module[length++] = opcode;
    if (!takesIndex(opcode) || taken === count) continue;
    const low = packed[COUNT_BYTES + taken] as number;
    const high = packed[COUNT_BYTES + count + taken] as number;
    taken += 1;
    const index = history.take(opcode, low + (high << 8));
    if (index >= CONTINUES) module[length++] = CONTINUES + (index % CONTINUES);
    module[length++] = index >= CONTINUES ? Math.floor(index / CONTINUES) - 1 : index;
  }
  return module.subarray(0, length);
}
