import { randomBytes } from 'node:crypto'
import * as z from 'zod'
import { SerialQueue } from '../base/fifo.ts'
import type { AppendFile, Disk, DiskSpace } from '../base/disk.ts'
import { MeshError } from '../base/mesh-error.ts'
import { decryptionError, StorageKey } from './storage-key.ts'

const lockPath = 'lock.json'
const keyBytes = 32
const saltBytes = 16
const magic = Buffer.from('MESHLCK1')
const lockPurpose = 'lock'

/** The schema of `lock.json`. `isSealed` means that `key` is encrypted with the unlock key. */
const lockFile = z.strictObject({
  version: z.literal(1),
  serial: z.int().min(0),
  key: z.base64(),
  isSealed: z.boolean(),
})

/** The cluster's autolock setting. Of two states, the one with the higher serial wins. */
export interface LockState {
  readonly serial: number
  /** The cluster's unlock key, or null if autolock is off. */
  readonly unlockKey: Uint8Array | null
}

/** The files that autolock encrypts. */
export interface ProtectedFiles {
  readonly paths: readonly string[]
  /** The file that is written last and removed first. The others are useless without it. */
  readonly anchor: string
  /**
   * A marker file that exists while the anchor may be missing on purpose, during a join or leave.
   */
  readonly pendingMarker: string
}

/**
 * A `Disk` that implements Swarm's autolock by encrypting some files at rest.
 *
 * The files are encrypted with a node-local key, and only that key is encrypted with the cluster's
 * unlock key. Enabling, disabling or rotating the lock therefore replaces a single file, and a
 * crash leaves either the old state or the new one.
 */
export class AutolockDisk implements Disk {
  readonly #disk: Disk
  readonly #files: ProtectedFiles
  /** The node-local key. Null if autolock was never enabled, or while the disk is locked. */
  #key: Uint8Array | null = null
  #encryptedKey: Uint8Array | null = null
  #serial = 0
  #unlockKey: Uint8Array | null = null
  /**
   * Serialises access to protected files, so that encrypting one cannot undo a concurrent write.
   */
  readonly #queue = new SerialQueue()

  private constructor(disk: Disk, files: ProtectedFiles) {
    this.#disk = disk
    this.#files = files
  }

  /**
   * Loads the lock state from the disk.
   *
   * @throws MeshError `storage/corrupt` if `lock.json` is malformed.
   */
  static async open(disk: Disk, files: ProtectedFiles): Promise<AutolockDisk> {
    const autolock = new AutolockDisk(disk, files)
    const isPending = await checkPendingMarker(disk, files)
    const stored = await disk.read(lockPath)
    if (stored === null) return autolock
    // A join or leave was interrupted. Finish removing the node's files.
    if (isPending) await autolock.erase()
    else autolock.#restore(stored)
    return autolock
  }

  /**
   * Whether the disk still waits for its unlock key. While locked, reading or writing a protected
   * file throws `storage/locked`.
   */
  get isLocked(): boolean {
    return this.#encryptedKey !== null
  }

  /**
   * Decrypts the node-local key, which makes the protected files accessible. Returns false if the
   * unlock key is wrong.
   */
  unlock(unlockKey: Uint8Array): boolean {
    if (this.#encryptedKey === null) return true
    const key = decrypt(unlockKey, this.#encryptedKey)
    if (key === null) return false
    this.#key = key
    this.#encryptedKey = null
    this.#unlockKey = unlockKey
    return true
  }

  /** Durably applies the cluster's setting. A state with a lower serial is ignored. */
  apply(state: LockState): Promise<'changed' | 'unchanged'> {
    return this.#queue.run(async () => {
      if (state.serial < this.#serial || this.isLocked || this.#isInState(state)) return 'unchanged'
      if (state.unlockKey !== null && this.#key === null) {
        const key = randomBytes(keyBytes)
        await this.#saveLock({ serial: this.#serial, unlockKey: null }, key)
        this.#key = key
      }
      if (this.#key === null) return 'unchanged'
      if (state.unlockKey !== null) await this.#encryptAll(this.#key)
      await this.#saveLock(state, this.#key)
      this.#serial = state.serial
      this.#unlockKey = state.unlockKey
      return 'changed'
    })
  }

  /** Turns the lock off on this node only, for example after a demotion. */
  disableLock(): Promise<'changed' | 'unchanged'> {
    return this.apply({ serial: this.#serial, unlockKey: null })
  }

  /** Removes the lock and all protected files. */
  erase(): Promise<void> {
    return this.#queue.run(async () => {
      for (const path of this.#files.paths) await this.#disk.remove(path)
      await this.#disk.remove(lockPath)
      await this.#disk.remove(this.#files.pendingMarker)
      this.#key = null
      this.#encryptedKey = null
      this.#unlockKey = null
      this.#serial = 0
    })
  }

  read(path: string): Promise<Uint8Array | null> {
    if (!this.#isProtected(path)) return this.#disk.read(path)
    return this.#queue.run(() => this.#readProtected(path))
  }

  replace(path: string, data: Uint8Array): Promise<void> {
    if (!this.#isProtected(path)) return this.#disk.replace(path, data)
    return this.#queue.run(async () => {
      if (this.isLocked) throw lockedError(path)
      const bytes = this.#key === null ? data : encrypt(this.#key, data, path)
      await this.#disk.replace(path, bytes)
    })
  }

  remove(path: string): Promise<void> {
    return this.#disk.remove(path)
  }

  list(directory: string): Promise<string[]> {
    return this.#disk.list(directory)
  }

  openAppend(path: string): Promise<AppendFile> {
    return this.#disk.openAppend(path)
  }

  freeSpace(): Promise<DiskSpace> {
    return this.#disk.freeSpace()
  }

  truncate(path: string, length: number): Promise<void> {
    return this.#disk.truncate(path, length)
  }

  #isProtected(path: string): boolean {
    return this.#files.paths.includes(path)
  }

  #isInState({ serial, unlockKey }: LockState): boolean {
    if (serial !== this.#serial) return false
    if (unlockKey === null || this.#unlockKey === null) return unlockKey === this.#unlockKey
    return Buffer.from(unlockKey).equals(this.#unlockKey)
  }

  async #readProtected(path: string): Promise<Uint8Array | null> {
    const stored = await this.#disk.read(path)
    if (stored === null || !isEncrypted(stored)) return stored
    if (this.#key === null) throw lockedError(path)
    const decrypted = decrypt(this.#key, stored.subarray(magic.length), path)
    if (decrypted === null) throw decryptionError(path)
    return decrypted
  }

  /** Encrypts the protected files that are still in plaintext, for example after a crash. */
  async #encryptAll(key: Uint8Array): Promise<void> {
    for (const path of this.#files.paths) {
      const stored = await this.#disk.read(path)
      if (stored === null || isEncrypted(stored)) continue
      await this.#disk.replace(path, encrypt(key, stored, path))
    }
  }

  async #saveLock({ serial, unlockKey }: LockState, key: Uint8Array): Promise<void> {
    const storedKey = unlockKey === null ? key : encrypt(unlockKey, key).subarray(magic.length)
    const file = {
      version: 1,
      serial,
      isSealed: unlockKey !== null,
      key: Buffer.from(storedKey).toString('base64'),
    }
    await this.#disk.replace(lockPath, Buffer.from(JSON.stringify(file)))
  }

  #restore(stored: Uint8Array): void {
    const { serial, key, isSealed } = parseLock(stored)
    this.#serial = serial
    if (isSealed) this.#encryptedKey = key
    else this.#key = key
  }
}

/**
 * Returns whether the anchor is missing on purpose. It removes a stale marker, which would
 * otherwise make a later loss of the anchor look intended.
 */
async function checkPendingMarker(
  disk: Disk,
  { anchor, pendingMarker }: ProtectedFiles,
): Promise<boolean> {
  if ((await disk.read(pendingMarker)) === null) return false
  if ((await disk.read(anchor)) === null) return true
  await disk.remove(pendingMarker)
  return false
}

const isEncrypted = (bytes: Uint8Array): boolean =>
  Buffer.from(bytes.subarray(0, magic.length)).equals(magic)

function encrypt(key: Uint8Array, payload: Uint8Array, purpose = lockPurpose): Uint8Array {
  const salt = randomBytes(saltBytes)
  const encrypted = new StorageKey(key).deriveCipher(salt, purpose).encrypt(payload, magic)
  return Buffer.concat([magic, salt, encrypted])
}

function decrypt(key: Uint8Array, encrypted: Uint8Array, purpose = lockPurpose): Uint8Array | null {
  const salt = encrypted.subarray(0, saltBytes)
  return new StorageKey(key)
    .deriveCipher(salt, purpose)
    .decrypt(encrypted.subarray(saltBytes), magic)
}

const lockedError = (path: string): MeshError => new MeshError({ code: 'storage/locked', path })

function parseLock(stored: Uint8Array) {
  try {
    const file = lockFile.parse(JSON.parse(Buffer.from(stored).toString('utf8')))
    return { ...file, key: Buffer.from(file.key, 'base64') }
  } catch {
    // The cause is dropped, because its message could quote the key.
  }
  const what = 'not a valid lock file'
  const hint = 'restore lock.json, or empty the data directory and join again'
  throw new MeshError({ code: 'storage/corrupt', path: lockPath, what, hint })
}
