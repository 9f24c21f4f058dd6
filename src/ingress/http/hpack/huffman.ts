// Decodes the Huffman code of HPACK (RFC 7541 §5.2) with a state machine that reads four bits a step.

const endOfString = 256

/**
 * The symbols by the length of their code in bits (RFC 7541 Appendix B). The code is canonical, so
 * this determines it.
 */
const symbolsByLength: Readonly<Record<number, string | readonly number[]>> = {
  5: '012aceiost',
  6: ' %-./3456789=A_bdfghlmnpru',
  7: ':BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz',
  8: '&*,;XZ',
  10: '!"()?',
  11: "'+|",
  12: '#>',
  13: '\0$@[]~',
  14: '^}',
  15: '<`{',
  19: [92, 195, 208],
  20: [128, 130, 131, 162, 184, 194, 224, 226],
  21: [153, 161, 167, 172, 176, 177, 179, 209, 216, 217, 227, 229, 230],
  22: [
    129, 132, 133, 134, 136, 146, 154, 156, 160, 163, 164, 169, 170, 173, 178, 181, 185, 186, 187,
    189, 190, 196, 198, 228, 232, 233,
  ],
  23: [
    1, 135, 137, 138, 139, 140, 141, 143, 147, 149, 150, 151, 152, 155, 157, 158, 165, 166, 168,
    174, 175, 180, 182, 183, 188, 191, 197, 231, 239,
  ],
  24: [9, 142, 144, 145, 148, 159, 171, 206, 215, 225, 236, 237],
  25: [199, 207, 234, 235],
  26: [192, 193, 200, 201, 202, 205, 210, 213, 218, 219, 238, 240, 242, 243, 255],
  27: [
    203, 204, 211, 212, 214, 221, 222, 223, 241, 244, 245, 246, 247, 248, 250, 251, 252, 253, 254,
  ],
  28: [
    2, 3, 4, 5, 6, 7, 8, 11, 12, 14, 15, 16, 17, 18, 19, 20, 21, 23, 24, 25, 26, 27, 28, 29, 30, 31,
    127, 220, 249,
  ],
  30: [10, 13, 22, endOfString],
}

/** A transition holds the next state in bits 0–7, a symbol in bits 8–15, and these flags. */
const emitsSymbol = 1 << 16
const isInvalid = 1 << 17
/** The bits since the last symbol are valid padding: at most seven, and all of them 1. */
const mayEnd = 1 << 18

/**
 * The state machine's transitions, by state × 16 + the next four bits. A state is an inner node of
 * the code's tree.
 */
const transitions = buildTransitions(buildTree())

/**
 * Decodes `source[from, to)` into `target`, which needs room for 8/5 of the input.
 *
 * @returns The position in `target` after the last byte, or -1 if the input is invalid.
 */
export function decodeHuffman(
  source: Uint8Array,
  from: number,
  to: number,
  target: Uint8Array,
  targetFrom: number,
): number {
  let end = targetFrom
  let step = mayEnd
  for (let at = from; at < to; at++) {
    const byte = source[at] ?? 0
    const high = transitions[((step & 0xff) << 4) | (byte >> 4)] ?? 0
    if ((high & emitsSymbol) !== 0) target[end++] = high >> 8
    step = transitions[((high & 0xff) << 4) | (byte & 0xf)] ?? 0
    if ((step & emitsSymbol) !== 0) target[end++] = step >> 8
    if (((high | step) & isInvalid) !== 0) return -1
  }
  return (step & mayEnd) === 0 ? -1 : end
}

/**
 * Builds the tree of the Huffman code. Returns the children by node × 2 + bit. A leaf is the
 * complement of its symbol.
 */
function buildTree(): Int16Array {
  const children = new Int16Array(2 * 256)
  let nodes = 1
  let code = 0
  for (let length = 1; length <= 30; length++, code *= 2) {
    const symbols = symbolsByLength[length] ?? []
    for (const symbol of typeof symbols === 'string' ? Buffer.from(symbols, 'latin1') : symbols) {
      let node = 0
      for (let bit = length - 1; bit > 0; bit--) {
        node = children[2 * node + ((code >> bit) & 1)] ||= nodes++
      }
      children[2 * node + (code & 1)] = ~symbol
      code += 1
    }
  }
  return children
}

function buildTransitions(children: Int16Array): Int32Array {
  const paddingNodes = [0]
  while (paddingNodes.length < 8) {
    paddingNodes.push(children[2 * (paddingNodes.at(-1) ?? 0) + 1] ?? 0)
  }
  return Int32Array.from({ length: 256 * 16 }, (_, index) => {
    let node = index >> 4
    let flags = 0
    for (let bit = 3; bit >= 0; bit--) {
      node = children[2 * node + ((index >> bit) & 1)] ?? 0
      if (node >= 0) continue
      flags = ~node === endOfString ? isInvalid : emitsSymbol | (~node << 8)
      node = 0
    }
    return node | flags | (paddingNodes.includes(node) ? mayEnd : 0)
  })
}
