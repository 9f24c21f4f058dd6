// Updates the copy of a large file by comparing blocks at equal offsets, as databases change them.
// At each block that differs, rsync searches byte by byte for moved data, at about 10 MB/s. After a
// patch it finds no such block. rsync still reads both files, so a wrong patch only costs time.
import { constants, open, readlink, realpath, type FileHandle } from 'node:fs/promises'
import type { Duplex } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { crc32 } from 'node:zlib'
import { readAtMost } from '#platform/runtime/read-at-most.ts'
import { copyFault } from './programs.ts'

/**
 * Size of the blocks that a patch compares. It is the page size of PostgreSQL, and half that of
 * InnoDB.
 */
export const blockBytes = 8192

/**
 * Most blocks of a file that a patch covers, which is 64 GiB. The rest of a larger file is left to
 * rsync.
 */
const maxBlocks = 8 * 1024 * 1024
const blocksPerRead = 256
/** Size of one record of a patch: the number of a block, and its content. */
const recordBytes = 4 + blockBytes
const O_PATH = 0o10000000

/**
 * Sends the blocks of a file that differ from the peer's copy. It first reads the checksums of the
 * copy, until the peer ends its direction. A failure destroys the stream.
 *
 * @param path - Relative to `root`, one character for each byte.
 */
export async function sendPatch(stream: Duplex, root: string, path: string): Promise<void> {
  try {
    await using file = await openBelow(root, path, 'r')
    const [own, theirs] = await Promise.all([checksumsOf(file), readChecksums(stream)])
    await pipeline(changedBlocks(file, own, theirs), stream)
  } catch (error) {
    stream.destroy()
    throw error
  }
}

/**
 * Updates the copy of a file: sends its checksums to the source, and writes the blocks that come
 * back. It ends the stream.
 *
 * @param path - From the peer. Only an existing regular file below `root` is written.
 * @throws MeshError `volume/copy-failed`, or the error of the file or the stream.
 */
export async function receivePatch(stream: Duplex, root: string, path: string): Promise<void> {
  using scope = new DisposableStack()
  scope.defer(() => stream.destroy())
  await using file = await openBelow(root, path, 'r+')
  if ((await file.stat()).nlink > 1) throw copyFault('the copy has several links')
  stream.end(await checksumsOf(file))
  let rest: Buffer = Buffer.alloc(0)
  for await (const chunk of stream as AsyncIterable<Buffer>) {
    const writes = []
    rest = Buffer.concat([rest, chunk])
    for (; rest.length >= recordBytes; rest = rest.subarray(recordBytes)) {
      writes.push(file.write(rest, 4, blockBytes, rest.readUInt32BE() * blockBytes))
    }
    await Promise.all(writes)
  }
}

/**
 * Opens a regular file below `root`, and refuses a path with a link in it. A running task can
 * replace any part of the path by a symbolic link, so the open file is checked.
 */
async function openBelow(root: string, path: string, flags: 'r' | 'r+'): Promise<FileHandle> {
  const name = Buffer.from(`${await realpath(root, 'latin1')}/${path}`, 'latin1')
  await using found = await open(name, O_PATH | constants.O_NOFOLLOW)
  const link = `/proc/self/fd/${found.fd}`
  if (!name.equals(await readlink(link, 'buffer')) || !(await found.stat()).isFile()) {
    throw copyFault('the path is not that of a regular file of the volume')
  }
  return await open(link, flags)
}

/** Returns the CRC-32 of each whole block, in four bytes each. */
async function checksumsOf(file: FileHandle): Promise<Buffer> {
  const blocks = Math.min(maxBlocks, Math.floor((await file.stat()).size / blockBytes))
  const checksums = Buffer.alloc(blocks * 4)
  const buffer = Buffer.alloc(blocksPerRead * blockBytes)
  for (let first = 0; first < blocks; first += blocksPerRead) {
    await file.read(buffer, 0, buffer.length, first * blockBytes)
    for (let at = 0; at < Math.min(blocksPerRead, blocks - first); at++) {
      const block = buffer.subarray(at * blockBytes, (at + 1) * blockBytes)
      checksums.writeUInt32BE(crc32(block), (first + at) * 4)
    }
  }
  return checksums
}

async function readChecksums(stream: Duplex): Promise<Buffer> {
  const checksums = await readAtMost(stream.iterator({ destroyOnReturn: false }), maxBlocks * 4)
  if (checksums === null) throw copyFault('the peer has sent too many checksums')
  return checksums
}

async function* changedBlocks(
  file: FileHandle,
  own: Buffer,
  theirs: Buffer,
): AsyncGenerator<Buffer> {
  for (let at = 0; at < own.length;) {
    const blocks = []
    for (; at < own.length && blocks.length < blocksPerRead; at += 4) {
      if (at + 4 > theirs.length || own.readUInt32BE(at) !== theirs.readUInt32BE(at)) {
        blocks.push(at / 4)
      }
    }
    const records = Buffer.alloc(blocks.length * recordBytes)
    await Promise.all(
      blocks.map((block, index) => {
        const start = records.writeUInt32BE(block, index * recordBytes)
        return file.read(records, start, blockBytes, block * blockBytes)
      }),
    )
    yield records
  }
}
