// `meshctl cert export`: writes a certificate and its key for a program that ends TLS itself.
import { randomUUID } from 'node:crypto'
import { lstat, open, readFile, rename, rm } from 'node:fs/promises'
import { resolve } from 'node:path'
import { fileError, usageError } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'

interface PemFile {
  readonly path: string
  readonly content: string
  readonly hasKey: boolean
}

/** Writes the files, or without `keyFile` one file with both parts. A current file is not touched. */
export async function exportCertificate(
  { client, io }: Session,
  reference: string,
  chainFile: string,
  keyFile: string = chainFile,
): Promise<void> {
  if (chainFile === '-' || keyFile === '-') {
    throw usageError('a certificate is exported only to files', 'name a file in place of -')
  }

  const found = await client.call('GET /mesh/certificates/{}/export', reference)
  const chain = `${found.ChainPem.trimEnd()}\n`
  const key = `${found.KeyPem.trimEnd()}\n`
  const files =
    resolve(keyFile) === resolve(chainFile)
      ? [{ path: chainFile, content: key + chain, hasKey: true }]
      : [
          { path: keyFile, content: key, hasKey: true },
          { path: chainFile, content: chain, hasKey: false },
        ]
  const hasChanged = await replaceFiles(files).catch((error: unknown) => {
    throw fileError(`cannot write ${files.map(({ path }) => path).join(' and ')}`, error)
  })
  const verb = hasChanged ? 'Exported' : 'Unchanged:'
  io.out(`${verb} ${found.Names.join(', ')}, valid until ${found.NotAfter}\n`)
}

/**
 * Replaces the files that differ, and returns whether any did. All are written before the first is
 * renamed, so a full disk leaves the old pair. A file keeps its owner and mode, but a key is closed to others.
 */
async function replaceFiles(files: readonly PemFile[]): Promise<boolean> {
  await using cleanup = new AsyncDisposableStack()
  const renames: [from: string, to: string][] = []

  for (const { path, content, hasKey } of files) {
    // A link is not followed, because the folder may belong to a container.
    const old = await lstat(path).catch(() => null)
    if (old?.isFile() === false) throw new Error(`${path} is not a regular file`)
    const oldMode = old && old.mode & 0o777
    const mode = hasKey ? keyModeAfter(oldMode) : (oldMode ?? 0o644)
    if (mode === oldMode && (await readFile(path, 'utf8')) === content) continue

    const temporary = `${path}.${randomUUID()}`
    await using file = await open(temporary, 'wx', 0o600)
    cleanup.defer(() => rm(temporary, { force: true }))
    if (old) await file.chown(old.uid, old.gid)
    await file.chmod(mode)
    await file.writeFile(content)
    await file.sync()
    renames.push([temporary, path])
  }

  for (const [from, to] of renames) await rename(from, to)
  return renames.length > 0
}

const keyModeAfter = (oldMode: number | null): number =>
  oldMode === null || (oldMode & 0o007) !== 0 ? 0o600 : oldMode
