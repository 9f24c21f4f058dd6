import assert from 'node:assert/strict'
import { mkdir, mkdtempDisposable, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Restic } from '#node/backup/restic.ts'
import { restoreInto } from '#node/backup/restore.ts'

const create = {
  folder: (path: string) => mkdir(path),
  file: (path: string) => writeFile(path, ''),
  link: (path: string) => symlink('.', path),
}

/** Restores a snapshot with one entry, and returns whether that was accepted. */
async function isRestored(name: string, type: keyof typeof create): Promise<boolean> {
  await using root = await mkdtempDisposable(join(tmpdir(), 'meshd-restore-'))
  const folder = join(root.path, 'incoming')
  await mkdir(folder)
  let isPrepared = false
  const restic = {
    prepareRestore: async () => void (isPrepared = true),
    snapshots: async () => [{ id: 'a', tags: [] }],
    sizeOf: async () => 0,
    restore: () => {
      assert.ok(isPrepared)
      return create[type](join(folder, name))
    },
  }
  const { signal } = new AbortController()
  const request = { snapshot: 'a', folder, idRange: '', signal, onProgress: () => {} }
  return await restoreInto(restic as unknown as Restic, request).then(
    () => true,
    (error: Error) => {
      assert.match(error.message, /is not that of a volume/)
      return false
    },
  )
}

test('a restore takes only a real folder _data or a regular file dump', async () => {
  const accepted = []
  for (const name of ['_data', 'dump', 'other']) {
    for (const type of ['folder', 'file', 'link'] as const) {
      if (await isRestored(name, type)) accepted.push(`${type} ${name}`)
    }
  }
  assert.deepEqual(accepted, ['folder _data', 'file dump'])
})

test('a target that is down interrupts a restore, and a target that denies access fails it', async () => {
  const cases = {
    'Connection refused': 'backup/interrupted',
    'kex_exchange_identification: Connection closed': 'backup/interrupted',
    'Access Denied': 'backup/failed',
  }
  for (const [reason, code] of Object.entries(cases)) {
    const snapshots = () => Promise.reject(new MeshError({ code: 'backup/failed', reason }))
    const restoring = restoreInto({ snapshots } as unknown as Restic, {} as never)
    await assert.rejects(restoring, ({ fault }: MeshError) => fault.code === code)
  }
})
