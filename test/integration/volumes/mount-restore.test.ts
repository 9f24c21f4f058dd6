// Restores a bind mount with the real rsync on real folders. The engine and restic are fakes.
import assert from 'node:assert/strict'
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { silentLog as log } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { MountRestore } from '#model/backup/repository.ts'
import { restoreMount } from '#node/backup/run/node-mounts.ts'
import type { BackupContext, RunItem } from '#node/backup/run/run-context.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import { shellIn } from '#test/support/volumes/file-tree.ts'

test('the next daemon fills a half-filled folder again, and removes no other files', async () => {
  await using temp = await mkdtempDisposable(join(tmpdir(), 'meshd-mount-'))
  shellIn(temp.path, 'mkdir engine site')
  const root = join(temp.path, 'engine')
  const Into = join(temp.path, 'site')
  const restic = {
    snapshots: async () => [{ id: 'a', tags: [] }],
    prepareRestore: async () => {},
    sizeOf: async () => 0,
    async restore(_: string, target: string) {
      mkdirSync(join(target, '_data'))
      shellIn(target, 'printf backup >_data/file; touch -d @1 _data/file')
    },
  }
  const engine = { volumes: { dataRoot: async () => root, usersOf: async () => [] } }
  async function restore(ID: string): Promise<string> {
    await using scope = new AsyncDisposableStack()
    const { signal } = new AbortController()
    const context = { engine, clock, log, signal, scope, open: () => restic }
    const run = { ID, Into, Snapshot: 'a' } as MountRestore
    await restoreMount({} as RunItem, run, context as unknown as BackupContext)
    return readFileSync(join(Into, 'file'), 'utf8')
  }

  // The note as a power cut during the copy leaves it.
  let note: readonly [path: string, text: string] | undefined
  const stopWatching = clock.every(1, () => {
    const name = readdirSync(root).find((it) => /^meshd-restore-\w+$/.test(it))
    if (name) note ??= [join(root, name), readFileSync(join(root, name), 'utf8')]
  })
  assert.equal(await restore('first').finally(stopWatching), 'backup')
  const cutPower = (): void => writeFileSync(...(note ?? assert.fail()))

  shellIn(Into, 'printf edited >file; touch -d @1 file')
  assert.equal(await restore('first'), 'edited', 'a restore that is done is not repeated')
  cutPower()
  assert.match(await restore('second').catch(describeFault), /must be an empty folder/)
  assert.equal(await restore('first'), 'backup')

  cutPower()
  shellIn(temp.path, 'mv site unmounted; mkdir site; touch site/other')
  assert.match(await restore('first').catch(describeFault), /is its disk mounted/)
  assert.ok(existsSync(join(Into, 'other')))
})
