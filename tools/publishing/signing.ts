// Signs with a key of the user's gpg. The private key never leaves gpg.

import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { errorMessage, oneLine } from '#mesh/base/mesh-error.ts'
import { run } from '../packaging/build-tools.ts'

const gpg = (...args: string[]): Promise<string> => run('gpg', ['--batch', ...args])

const signWith = (fingerprint: string, ...args: string[]): Promise<string> =>
  gpg('--local-user', fingerprint, '--digest-algo', 'SHA512', '--armor', ...args)

/**
 * Returns the public part of a key, in ASCII armor.
 *
 * @throws Error if gpg cannot sign with the key, or if the key expires, so that a build fails at its start.
 */
export async function exportSigningKey(fingerprint: string): Promise<string> {
  try {
    await signWith(fingerprint, '--output', '-', '--detach-sign', '/dev/null')
  } catch (cause) {
    const why = oneLine(errorMessage(cause))
    const hint = 'see `gpg --list-secret-keys`; for a passphrase, run `export GPG_TTY=$(tty)`'
    throw new Error(`gpg cannot sign with this key\nwhy: ${why}\ntry: ${hint}`, { cause })
  }

  if (await hasExpiry(fingerprint)) {
    const why =
      'machines keep their copy of the key, and would refuse every download from that day on'
    const hint = `gpg --quick-set-expire ${fingerprint} never, and the same with '*' added for the subkeys`
    throw new Error(`this key expires\nwhy: ${why}\ntry: ${hint}`)
  }

  return gpg('--armor', '--export-options', 'export-minimal', '--export', fingerprint)
}

/** Whether the primary key, or a subkey that can sign, will expire. GnuPG's `doc/DETAILS` has the columns. */
async function hasExpiry(fingerprint: string): Promise<boolean> {
  const listing = await gpg('--with-colons', '--list-keys', fingerprint)
  return listing.split('\n').some((line) => {
    const { 0: type, 1: validity, 6: expiry, 11: uses = '' } = line.split(':')
    const isRevokedOrExpired = validity === 'r' || validity === 'e'
    const isNeeded = type === 'pub' || (type === 'sub' && uses.includes('s'))
    return isNeeded && !isRevokedOrExpired && expiry !== ''
  })
}

/** Returns the text of a file inside a signature. */
export const clearSign = (fingerprint: string, path: string): Promise<string> =>
  signWith(fingerprint, '--output', '-', '--clearsign', path)

/** Writes `SHA256SUMS.asc` into a version's folder. */
export async function signChecksums(fingerprint: string, folder: string): Promise<void> {
  await signWith(fingerprint, '--detach-sign', join(folder, 'SHA256SUMS'))
}

/**
 * Checks a version's folder against its checksums, and returns the names of the files that they cover.
 *
 * @throws Error if another key has signed the checksums, or if a file is changed or missing.
 */
export async function verifyChecksums(fingerprint: string, folder: string): Promise<string[]> {
  using work = mkdtempDisposableSync(join(tmpdir(), 'meshd-key-'))
  const keyring = join(work.path, 'key.gpg')
  await gpg('--output', keyring, '--export', fingerprint)
  await run('gpgv', ['--keyring', keyring, 'SHA256SUMS.asc', 'SHA256SUMS'], folder)
  const results = await run('sha256sum', ['--check', '--strict', 'SHA256SUMS'], folder)
  return results.match(/^[^:\n]+/gm) ?? []
}
