import assert from 'node:assert/strict'
import { mkdir, mkdtempDisposable, readdir, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Restic } from '#node/backup/restic.ts'
import { restoreInto, type RestoreRequest } from '#node/backup/restore.ts'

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

/** Restores a snapshot of 7 bytes, and returns the calls of restic. A brief run throws `failure`. */
async function callsFor(more: Partial<RestoreRequest>, failure?: MeshError): Promise<string[]> {
  await using root = await mkdtempDisposable(join(tmpdir(), 'meshd-restore-'))
  const folder = join(root.path, 'incoming')
  await mkdir(folder)
  const calls: string[] = []
  const restic = {
    prepareRestore: async () => void calls.push('repair'),
    snapshots: async () => [{ id: 'a', tags: [] }],
    sizeOf: async () => 7,
    async restore(_id: string, _folder: string, mode = 'full') {
      calls.push(mode)
      if (mode === 'brief' && failure) throw failure
      await mkdir(join(folder, '_data', mode), { recursive: true })
    },
  }
  const { signal } = new AbortController()
  const request = { snapshot: 'a', folder, idRange: '', signal, ...more }
  await restoreInto(restic as unknown as Restic, request)
  assert.deepEqual(await readdir(folder), calls.slice(-1))
  return calls
}

test('only a small backup that is known to fit is restored by one run of restic', async () => {
  const contents = { Bytes: 7, IdRange: '' }
  assert.deepEqual(await callsFor({ contents }), ['brief'])
  assert.deepEqual(await callsFor({}), ['repair', 'full'])
  const large = { ...contents, Bytes: 2 ** 27 }
  assert.deepEqual(await callsFor({ contents: large }), ['repair', 'full'])
  await assert.rejects(callsFor({ contents, idRange: '1000.1000' }), /other user ids/)
})

test('the full steps follow a brief run that fails, but not one that is interrupted', async () => {
  const contents = { Bytes: 7, IdRange: '' }
  const failure = new MeshError({ code: 'backup/failed', reason: 'not found in index' })
  assert.deepEqual(await callsFor({ contents }, failure), ['brief', 'repair', 'full'])
  const cut = new MeshError({ code: 'backup/interrupted', reason: 'the connection was cut' })
  await assert.rejects(callsFor({ contents }, cut), cut)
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
