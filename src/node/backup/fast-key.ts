// Adds a second key file to a repository, with which restic opens it at once. restic's own key costs half a
// second of scrypt in each run, which protects only a password that can be guessed.
//
// The format is that of "Keys, Encryption and MAC" in restic's design document.
import { createCipheriv, createMac, hash, randomBytes, scryptSync } from 'node:crypto'
import { fastKeyPrefix } from './repository.ts'
import type { ResticOptions } from './restic.ts'
import { openTargetSession } from './target-session.ts'

const cost = { N: 1024, r: 8, p: 1 }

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
  const fields = {
    created: new Date().toISOString(),
    hostname: 'meshd',
    kdf: 'scrypt',
    ...cost,
    salt: salt.toString('base64'),
    data: data.toString('base64'),
  }

  for (let count = 0; ; count++) {
    const content = JSON.stringify({ ...fields, username: `fast-${count}` })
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
  if ((await session.list('keys', signal)).hasPrefix(fastKeyPrefix)) return

  const { id, content } = buildKeyFile(repository.password, await readMasterKey())
  await session.addFile(`keys/${id}`, content, signal)
}
