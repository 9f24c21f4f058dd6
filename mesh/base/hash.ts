// Non-cryptographic 32-bit hashes, for comparing and spreading keys. They do not resist an attacker.
// Nodes compare these values with each other, so the results must stay the same across versions.

/** The 32-bit FNV offset basis. */
export const fnvBasis = 0x811c9dc5

/**
 * FNV-1a (Fowler, Noll and Vo) over the UTF-16 code units of `text`.
 *
 * @param basis - The initial state: a seed, or an earlier result to continue from.
 * @returns The state, which may be negative. Its low bits are weak; see `fmix32`.
 */
export function fnv1a(text: string, basis: number = fnvBasis): number {
  let hash = basis
  for (let at = 0; at < text.length; at++) {
    hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193)
  }
  return hash
}

/** MurmurHash3's finaliser: every input bit affects every bit of the unsigned result. */
export function fmix32(state: number): number {
  let hash = Math.imul(state ^ (state >>> 16), 0x85ebca6b)
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35)
  return (hash ^ (hash >>> 16)) >>> 0
}

/** Hashes `text` to an unsigned 32-bit integer: `fnv1a`, then `fmix32`. */
export function hash32(text: string, basis: number = fnvBasis): number {
  return fmix32(fnv1a(text, basis))
}
