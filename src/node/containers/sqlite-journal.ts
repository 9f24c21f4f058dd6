// Applies a SQLite journal to its database, page by page, as SQLite does after a crash. The formats are those of
// https://www.sqlite.org/fileformat2.html. A task has written both files, so no SQL engine opens them here.
import type { FileHandle } from 'node:fs/promises'

/** The endings of the files that SQLite puts beside a database, in the order in which it recovers them. */
export const journalSuffixes = ['-journal', '-wal'] as const

export type JournalSuffix = (typeof journalSuffixes)[number]

const walMagic = 0x377f0682
const walHeaderBytes = 32
const frameHeaderBytes = 24
const rollbackMagic = Buffer.from('d9d505f920a163d7', 'hex')
const rollbackHeaderBytes = 28

/** How much of a journal is read at once. */
const batchBytes = 1024 ** 2

const isPowerOfTwo = (size: number, min: number): boolean =>
  size >= min && size <= 65_536 && (size & (size - 1)) === 0

/**
 * Makes a database what SQLite would read with this journal beside it. A file that is no such journal changes
 * nothing. It can be repeated after an interruption, and it does not flush.
 */
export async function applyJournal(
  suffix: JournalSuffix,
  journal: FileHandle,
  database: FileHandle,
): Promise<void> {
  // SQLite discards the journals of an empty database.
  if ((await database.stat()).size === 0) return
  await (suffix === '-wal' ? checkpoint(journal, database) : rollBack(journal, database))
}

/** Returns the bytes at a position, or null if the file ends before. */
async function readAt(file: FileHandle, position: number, length: number): Promise<Buffer | null> {
  const { buffer, bytesRead } = await file.read(Buffer.alloc(length), 0, length, position)
  return bytesRead === length ? buffer : null
}

/** Yields the whole records from a position on. Each is valid until the next. */
async function* recordsOf(file: FileHandle, start: number, size: number): AsyncGenerator<Buffer> {
  const batch = Buffer.alloc(size * Math.ceil(batchBytes / size))
  for (let position = start; ; position += batch.length) {
    const { bytesRead } = await file.read(batch, 0, batch.length, position)
    for (let at = 0; at + size <= bytesRead; at += size) yield batch.subarray(at, at + size)
    if (bytesRead < batch.length) return
  }
}

async function writePage(database: FileHandle, number: number, page: Buffer): Promise<void> {
  // A full disk first shows as a short write.
  for (let done = 0; done < page.length;) {
    const position = (number - 1) * page.length + done
    done += (await database.write(page, done, page.length - done, position)).bytesWritten
  }
}

/** The running checksum of a write-ahead log. */
class WalChecksum {
  readonly #isLittleEndian: boolean
  #first = 0
  #second = 0

  constructor(magic: number) {
    this.#isLittleEndian = magic === walMagic
  }

  add(bytes: Buffer): void {
    const words = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
    let first = this.#first
    let second = this.#second
    for (let at = 0; at < bytes.length; at += 8) {
      first = (first + words.getInt32(at, this.#isLittleEndian) + second) | 0
      second = (second + words.getInt32(at + 4, this.#isLittleEndian) + first) | 0
    }
    this.#first = first
    this.#second = second
  }

  isAt(header: Buffer, offset: number): boolean {
    const first = header.readInt32BE(offset)
    const second = header.readInt32BE(offset + 4)
    return first === this.#first && second === this.#second
  }
}

/** Writes the committed transactions of a write-ahead log into the database. */
async function checkpoint(wal: FileHandle, database: FileHandle): Promise<void> {
  const header = await readAt(wal, 0, walHeaderBytes)
  if (header === null || (header.readUInt32BE(0) & ~1) !== walMagic) return
  const pageBytes = header.readUInt32BE(8)
  const checksum = new WalChecksum(header.readUInt32BE(0))
  checksum.add(header.subarray(0, 24))
  if (!isPowerOfTwo(pageBytes, 512) || !checksum.isAt(header, 24)) return

  // The log ends at the first frame that is torn, or left from before its last restart.
  const frames = () => recordsOf(wal, walHeaderBytes, frameHeaderBytes + pageBytes)
  const committed = { frames: 0, pages: 0 }
  let count = 0
  for await (const frame of frames()) {
    checksum.add(frame.subarray(0, 8))
    checksum.add(frame.subarray(frameHeaderBytes))
    const hasSalt = frame.subarray(8, 16).equals(header.subarray(16, 24))
    if (frame.readUInt32BE(0) === 0 || !hasSalt || !checksum.isAt(frame, 16)) break

    count++
    const pages = frame.readUInt32BE(4)
    if (pages > 0) Object.assign(committed, { frames: count, pages })
  }
  if (committed.frames === 0) return

  let left = committed.frames
  for await (const frame of frames()) {
    const number = frame.readUInt32BE(0)
    if (number <= committed.pages) {
      await writePage(database, number, frame.subarray(frameHeaderBytes))
    }
    if (--left === 0) break
  }
  await database.truncate(committed.pages * pageBytes)
}

/** Undoes the unfinished transaction of a rollback journal. */
async function rollBack(journal: FileHandle, database: FileHandle): Promise<void> {
  const headerAt = async (position: number): Promise<Buffer | null> => {
    const bytes = await readAt(journal, position, rollbackHeaderBytes)
    return bytes?.subarray(0, 8).equals(rollbackMagic) === true ? bytes : null
  }
  const first = await headerAt(0)
  if (first === null) return
  const pages = first.readUInt32BE(16)
  const sectorBytes = first.readUInt32BE(20)
  const pageBytes = first.readUInt32BE(24)
  if (!isPowerOfTwo(sectorBytes, 32) || !isPowerOfTwo(pageBytes, 512)) return

  await database.truncate(pages * pageBytes)

  // Each segment begins at a sector with a header. A record is a page's number, its content and a checksum.
  let position = 0
  for (let header: Buffer | null = first; header !== null; header = await headerAt(position)) {
    const nonce = header.readUInt32BE(12)
    let left = header.readUInt32BE(8)
    position += sectorBytes
    for await (const record of recordsOf(journal, position, pageBytes + 8)) {
      if (left-- === 0) break
      const number = record.readUInt32BE(0)
      const page = record.subarray(4, -4)
      if (number === 0 || record.readUInt32BE(4 + pageBytes) !== checksumOf(page, nonce)) return
      if (number <= pages) await writePage(database, number, page)
      position += record.length
    }
    position = Math.ceil(position / sectorBytes) * sectorBytes
  }
}

/** The checksum of a rollback journal's record, which samples every 200th byte. */
function checksumOf(page: Buffer, nonce: number): number {
  let sum = nonce
  for (let at = page.length - 200; at > 0; at -= 200) sum += page.readUInt8(at)
  return sum >>> 0
}
