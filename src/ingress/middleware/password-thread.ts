// Entry point of the thread that compares passwords with htpasswd hashes. It answers each
// `PasswordCheck` with a boolean.
import { hash as digest, timingSafeEqual } from 'node:crypto'
import { parentPort } from 'node:worker_threads'
import apacheMd5 from 'apache-md5'
import { compareSync } from 'bcryptjs'
import { assert } from '#mesh/base/assert.ts'
import type { PasswordCheck } from './password-verifier.ts'

/**
 * Hashes a password with Apache's MD5 crypt. The package's types describe an ES module, but it is a
 * CommonJS function.
 * It needs one character for each byte of the password. See `test/findings/apache-md5-non-ascii-password.sh`.
 */
const md5Crypt = apacheMd5 as unknown as (password: string, salt: string) => string

function isMatch({ password, hash }: PasswordCheck): boolean {
  const bytes = Buffer.from(password, 'latin1')
  if (hash.startsWith('{SHA}')) return isEqual(`{SHA}${digest('sha1', bytes, 'base64')}`, hash)
  if (/^\$(?:apr)?1\$/.test(hash)) return isEqual(md5Crypt(password, hash), hash)
  const isBcrypt = /^\$2[abxy]\$(?:0[4-9]|[12]\d|3[01])\$[./A-Za-z0-9]{53}$/.test(hash)
  return isBcrypt && compareSync(bytes.toString(), hash.replace('$2x$', '$2a$'))
}

const isEqual = (left: string, right: string): boolean =>
  timingSafeEqual(digest('sha256', left, 'buffer'), digest('sha256', right, 'buffer'))

const port = parentPort
assert(port !== null, 'runs as a worker thread')
port.on('message', (check: PasswordCheck) => port.postMessage(isMatch(check)))
