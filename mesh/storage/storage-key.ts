import { createCipheriv, createDecipheriv, createHash, hkdfSync, randomBytes } from 'node:crypto'
import * as z from 'zod'
import type { Disk } from '../base/disk.ts'
import { SerialQueue } from '../base/fifo.ts'
import { MeshError, orNull } from '../base/mesh-error.ts'

/** The key file, relative to the data directory. */
export const storageKeyPath = 'storage.key'

const keyBytes = 32
const nonceBytes = 12
const tagBytes = 16
/** The bytes that encryption adds to a payload. */
export const cipherOverheadBytes: number = nonceBytes + tagBytes

const hint = 'restore storage.key, or empty the data directory and join again'

const keyFile = z.object({ version: z.literal(1), key: z.base64() })

/** The node's master key for encryption at rest. `id` identifies it in file headers. */
export class StorageKey {
  readonly id: number
  readonly #key: Uint8Array

  constructor(key: Uint8Array) {
    this.#key = key
    this.id = createHash('sha256').update(key).digest().readUInt32BE(0)
  }

  /** Derives a key for one file with HKDF (RFC 5869), which makes nonce collisions negligible. */
  deriveCipher(salt: Uint8Array, purpose: string): FileCipher {
    return new FileCipher(
      Buffer.from(hkdfSync('sha256', this.#key, salt, `meshd ${purpose}`, keyBytes)),
    )
  }
}

/** How many nonces are generated at once. Each call to `randomBytes` has a high fixed cost. */
const nonceBatchSize = 256
let nonces = Buffer.alloc(0)

function generateNonce(): Uint8Array {
  if (nonces.length === 0) nonces = randomBytes(nonceBytes * nonceBatchSize)
  const nonce = nonces.subarray(0, nonceBytes)
  nonces = nonces.subarray(nonceBytes)
  return nonce
}

/** AES-256-GCM with the output `nonce(12) ciphertext tag(16)`. `aad` is authenticated only. */
export class FileCipher {
  readonly #key: Uint8Array

  constructor(key: Uint8Array) {
    this.#key = key
  }

  encrypt(payload: Uint8Array, aad: Uint8Array): Uint8Array {
    return Buffer.concat([...this.encryptParts([payload], aad)])
  }

  /** Like `encrypt`, but in parts, so that the caller can yield during a long payload. */
  *encryptParts(payload: Iterable<Uint8Array>, aad: Uint8Array): Generator<Uint8Array> {
    const nonce = generateNonce()
    const cipher = createCipheriv('aes-256-gcm', this.#key, nonce)
    cipher.setAAD(aad)
    yield nonce
    for (const part of payload) yield cipher.update(part)
    yield cipher.final()
    yield cipher.getAuthTag()
  }

  /** Returns the plaintext, or null if authentication fails: the key, the data or `aad` differs. */
  decrypt(encrypted: Uint8Array, aad: Uint8Array): Uint8Array | null {
    if (encrypted.length < cipherOverheadBytes) return null
    const decipher = createDecipheriv('aes-256-gcm', this.#key, encrypted.subarray(0, nonceBytes))
    decipher.setAAD(aad)
    decipher.setAuthTag(encrypted.subarray(encrypted.length - tagBytes))
    const payload = decipher.update(encrypted.subarray(nonceBytes, encrypted.length - tagBytes))
    return orNull(() => Buffer.concat([payload, decipher.final()]))
  }
}

/** Creates the error for a file that fails authentication. */
export const decryptionError = (path: string): MeshError =>
  new MeshError({ code: 'storage/corrupt', path, what: 'damaged, or encrypted with another key' })

/**
 * Serialises `openStorageKey` for each disk. Concurrent first uses of a disk would each generate a
 * key, and only one of them would be kept.
 */
const openQueues = new WeakMap<Disk, SerialQueue>()

/**
 * Loads the key from the data directory. If there is none and `isFirstStart`, generates it.
 *
 * @throws MeshError `storage/key-missing` or `storage/corrupt`.
 */
export function openStorageKey(disk: Disk, isFirstStart: boolean): Promise<StorageKey> {
  const queue = openQueues.getOrInsertComputed(disk, () => new SerialQueue())
  return queue.run(() => loadOrGenerateKey(disk, isFirstStart))
}

async function loadOrGenerateKey(disk: Disk, isFirstStart: boolean): Promise<StorageKey> {
  const stored = await disk.read(storageKeyPath)
  if (stored !== null) return parseKey(stored)
  if (!isFirstStart) {
    throw new MeshError({ code: 'storage/key-missing', path: storageKeyPath, hint })
  }
  const key = randomBytes(keyBytes)
  const file = JSON.stringify({ version: 1, key: key.toString('base64') })
  await disk.replace(storageKeyPath, Buffer.from(file))
  return new StorageKey(key)
}

function parseKey(stored: Uint8Array): StorageKey {
  try {
    const { key } = keyFile.parse(JSON.parse(Buffer.from(stored).toString('utf8')))
    const bytes = Buffer.from(key, 'base64')
    if (bytes.length === keyBytes) return new StorageKey(bytes)
  } catch {
    // The cause is dropped, because its message could quote the key.
  }
  throw new MeshError({
    code: 'storage/corrupt',
    path: storageKeyPath,
    what: 'not a key file',
    offset: 0,
    hint,
  })
}
