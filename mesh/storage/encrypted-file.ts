import { randomBytes } from 'node:crypto'
import { setImmediate } from 'node:timers/promises'
import type { Disk } from '../base/disk.ts'
import { MeshError } from '../base/mesh-error.ts'
import { crc32c } from './crc32c.ts'
import { decryptionError, openStorageKey, type StorageKey } from './storage-key.ts'

const magic = Buffer.from('MESHFIL1')
/** The length of the random salt from which a file's key is derived. */
const saltBytes = 16
const headerBytes = 32

/** The location and size limit of an `EncryptedFile`. */
export interface EncryptedFileOptions {
  readonly disk: Disk
  readonly path: string
  /** An input to the key derivation, so that files of different purposes cannot be swapped. */
  readonly purpose: string
  readonly maxBytes: number
}

/**
 * A file that is replaced atomically and encrypted with the node's storage key:
 *
 *     magic(8) key id(4) crc of the rest(4) salt(16) encrypted payload
 */
export class EncryptedFile {
  readonly #options: EncryptedFileOptions

  constructor(options: EncryptedFileOptions) {
    this.#options = options
  }

  /** Durably replaces the file. Returns false and keeps the old file if it exceeds `maxBytes`. */
  async save(payload: Iterable<Uint8Array>): Promise<boolean> {
    const { disk, path, purpose, maxBytes } = this.#options
    const key = await openStorageKey(disk, true)
    const file = await encryptFile({ key, magic, purpose }, payload, { maxBytes })
    if (file === null) return false
    await disk.replace(path, file)
    return true
  }

  /**
   * Returns the payload, or null if the file does not exist.
   *
   * @throws MeshError `storage/corrupt` if it is damaged or was encrypted with another key.
   */
  async load(): Promise<Uint8Array | null> {
    const { disk, path, purpose } = this.#options
    const file = await disk.read(path)
    if (file === null) return null
    if (!hasHeader(file, magic)) {
      throw new MeshError({ code: 'storage/corrupt', path, what: 'not an encrypted file' })
    }
    const key = await openStorageKey(disk, false)
    const decrypted = decryptFile({ key, magic, purpose }, file)
    if (decrypted === null) throw decryptionError(path)
    return decrypted
  }

  async remove(): Promise<void> {
    await this.#options.disk.remove(this.#options.path)
  }
}

/** One kind of file with the layout of `EncryptedFile`. Snapshots use the same layout. */
export interface FileFormat {
  readonly key: StorageKey
  readonly magic: Buffer
  readonly purpose: string
}

/**
 * Builds a file from the parts of its payload. It yields to the event loop after each part of at
 * least `minYieldBytes`, so that a large file does not delay elections and probes.
 *
 * @returns Null as soon as the file exceeds `maxBytes`.
 */
export async function encryptFile(
  { key, magic, purpose }: FileFormat,
  payload: Iterable<Uint8Array>,
  { maxBytes = Infinity, minYieldBytes = 0 },
): Promise<Uint8Array | null> {
  const salt = randomBytes(saltBytes)
  const encrypted: Uint8Array[] = []
  let crc = crc32c(salt)
  let bytes = headerBytes
  for (const part of key.deriveCipher(salt, purpose).encryptParts(payload, magic)) {
    encrypted.push(part)
    crc = crc32c(part, crc)
    bytes += part.length
    if (bytes > maxBytes) return null
    if (part.length >= minYieldBytes) await setImmediate()
  }

  const header = Buffer.alloc(headerBytes)
  magic.copy(header)
  header.writeUInt32BE(key.id, 8)
  header.writeUInt32BE(crc, 12)
  salt.copy(header, 16)
  return Buffer.concat([header, ...encrypted])
}

/** Returns the payload, or null if the file is damaged or has another key or format. */
export function decryptFile(
  { key, magic, purpose }: FileFormat,
  file: Uint8Array,
): Uint8Array | null {
  if (!hasHeader(file, magic)) return null
  const bytes = Buffer.from(file.buffer, file.byteOffset, file.byteLength)
  const salt = bytes.subarray(16, headerBytes)
  const encrypted = bytes.subarray(headerBytes)
  const isIntact =
    bytes.readUInt32BE(8) === key.id && bytes.readUInt32BE(12) === crc32c(encrypted, crc32c(salt))
  return isIntact ? key.deriveCipher(salt, purpose).decrypt(encrypted, magic) : null
}

const hasHeader = (file: Uint8Array, magic: Buffer): boolean =>
  file.length >= headerBytes && magic.equals(file.subarray(0, magic.length))
