/** The Castagnoli polynomial, bit-reversed. */
const polynomial = 0x82f63b78

const table0 = Uint32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte
  for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? (crc >>> 1) ^ polynomial : crc >>> 1
  return crc
})
/** `tableN` holds the contribution of a byte that is followed by N more bytes (slicing-by-4). */
const table1 = table0.map(shiftByte)
const table2 = table1.map(shiftByte)
const table3 = table2.map(shiftByte)

function shiftByte(crc: number): number {
  return (table0[crc & 0xff] as number) ^ (crc >>> 8)
}

/**
 * Computes CRC-32C, as in iSCSI (RFC 3720). Node's `zlib.crc32` uses another polynomial.
 *
 * @param seed - The checksum of the preceding data, to chain checksums.
 */
export function crc32c(bytes: Uint8Array, seed = 0): number {
  let crc = ~seed
  let at = 0
  // Four bytes per step, because a snapshot has megabytes and the event loop is blocked meanwhile.
  for (const last = bytes.length - 4; at <= last; at += 4) {
    crc =
      (table3[(crc ^ (bytes[at] as number)) & 0xff] as number) ^
      (table2[((crc >>> 8) ^ (bytes[at + 1] as number)) & 0xff] as number) ^
      (table1[((crc >>> 16) ^ (bytes[at + 2] as number)) & 0xff] as number) ^
      (table0[(crc >>> 24) ^ (bytes[at + 3] as number)] as number)
  }
  for (; at < bytes.length; at++) crc = shiftByte(crc ^ (bytes[at] as number))
  return ~crc >>> 0
}
