// Writes key files with which restic opens a repository at once, and creates repositories that have only such a key.
// restic's own key costs half a second of scrypt in each run, and seconds in `restic init`. That protects only
// a password that can be guessed.
//
// The formats are those of "Repository Format" and "Keys, Encryption and MAC" in restic's design document.
import { createCipheriv, createMac, hash, hkdfSync, randomBytes, scryptSync } from 'node:crypto'
import { isFault } from '#mesh/base/mesh-error.ts'
import { untilAborted } from '#platform/runtime/deadline.ts'
import { fastKeyPrefix } from './repository.ts'
import type { ResticOptions } from './restic.ts'
import { openTargetSession, writeToTarget, type TargetSession } from './target-session.ts'

const cost = { N: 1024, r: 8, p: 1 }
/** The degree of the polynomial with which restic cuts files into chunks. */
const degree = 53n

/** Encrypts with AES-256-CTR and signs with Poly1305-AES. `keys` has 32 bytes for the first, and `k` and `r` for the second. */
function seal(keys: Buffer, plaintext: Buffer): Buffer {
  const nonce = randomBytes(16)
  const ciphertext = createCipheriv('aes-256-ctr', keys.subarray(0, 32), nonce).update(plaintext)

  const pad = createCipheriv('aes-128-ecb', keys.subarray(32, 48), null).update(nonce)
  const macKey = Buffer.concat([keys.subarray(48), pad])
  const mac = createMac('poly1305', macKey).update(ciphertext).final()
  return Buffer.concat([nonce, ciphertext, mac])
}

/** Returns a key file whose id begins with `fastKeyPrefix`. It takes about 4,000 tries of a field that restic only shows. */
function buildKeyFile(password: string, masterKey: Buffer): { id: string; content: string } {
  const salt = randomBytes(64)
  const data = seal(scryptSync(password, salt, 64, cost), masterKey)
  const fields = JSON.stringify({
    created: new Date().toISOString(),
    hostname: 'meshd',
    kdf: 'scrypt',
    ...cost,
    salt: salt.toString('base64'),
    data: data.toString('base64'),
  }).slice(0, -1)

  for (let count = 0; ; count++) {
    const content = `${fields},"username":"fast-${count}"}`
    const id = hash('sha256', content)
    if (id.startsWith(fastKeyPrefix)) return { id, content }
  }
}

/** Adds the fast key unless the repository has it. It removes no key. */
export const addFastKey: NonNullable<ResticOptions['addFastKey']> = async (
  repository,
  readMasterKey,
  signal,
) => {
  await using session = await openTargetSession(repository, 'add', signal)
  if ((await session.list('keys', signal)).countWithPrefix(fastKeyPrefix) > 0) return

  const { id, content } = buildKeyFile(repository.password, await readMasterKey())
  await session.addFile(`keys/${id}`, content, signal)
}

/**
 * Writes the key and then the `config` of a missing repository, which is absent for restic until the second is there.
 *
 * The master key is derived from the repository's password. So the key file that an interrupted attempt
 * has left, or that of another manager, opens the same repository.
 */
export const createRepository: NonNullable<ResticOptions['createRepository']> = (
  repository,
  signal,
) => {
  const { password } = repository
  const keys = Buffer.from(hkdfSync('sha256', password, '', 'restic master key', 64))
  const part = (start: number, end: number): string => keys.toString('base64', start, end)
  const masterKey = { mac: { k: part(32, 48), r: part(48, 64) }, encrypt: part(0, 32) }

  const create = async (session: TargetSession): Promise<boolean> => {
    // A key of restic's own holds another master key, and may be all that opens the data beside it.
    const found = await session.list('keys', signal)
    if (found.countWithPrefix(fastKeyPrefix) < found.size) return false
    if ((await untilAborted(signal, () => session.has('config'))) !== false) return false
    // Snapshots that have lost their keys may have another master key.
    if (found.size === 0 && (await session.list('snapshots', signal)).size > 0) return false

    const { id, content } = buildKeyFile(password, Buffer.from(JSON.stringify(masterKey)))
    await session.addFile(`keys/${id}`, content, signal)

    const config = {
      version: 2,
      id: randomBytes(32).toString('hex'),
      chunker_polynomial: randomPolynomial().toString(16),
    }
    await session.addFile('config', seal(keys, Buffer.from(JSON.stringify(config))), signal)
    return true
  }
  return writeToTarget(repository, 'add', signal, create).catch((error: unknown) => {
    if (isFault(error, 'backup/program-missing')) return false
    throw error
  })
}

/**
 * Returns an irreducible polynomial over GF(2), with one bit for each coefficient. It takes about 26 tries. Each
 * repository has its own, because whoever knows it can recognize a known file by the sizes of its chunks.
 */
function randomPolynomial(): bigint {
  for (;;) {
    const bits = BigInt.asUintN(Number(degree), randomBytes(8).readBigUInt64BE())
    const polynomial = (1n << degree) | bits | 1n
    if (isIrreducible(polynomial)) return polynomial
  }
}

/** Rabin's test for a prime degree: x squared that many times is x again, modulo the polynomial. */
function isIrreducible(polynomial: bigint): boolean {
  const x = 0b10n
  let power = x
  for (let count = 0n; count < degree; count++) {
    // Squaring doubles each exponent.
    power = BigInt(`0b${power.toString(2).split('').join('0')}`)
    for (let shift = degree - 2n; shift >= 0n; shift--) {
      if (power >> (degree + shift)) power ^= polynomial << shift
    }
  }
  return power === x
}
