import assert from 'node:assert/strict'
import { mkdtempDisposable, readFile, truncate } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { silentLog as log } from '#mesh/base/log.ts'
import { FsDisk } from '#mesh/storage/fs-disk.ts'
import { decodeSnapshot } from '#api/cluster/snapshot-file.ts'
import { SnapshotHistory } from '#api/cluster/snapshot-history.ts'
import { exportSnapshot } from '#meshd/export-snapshot.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'
import { productVersion } from '#platform/runtime/paths.ts'

test('saves the newest undamaged snapshot of a stopped manager, and overwrites no file', async () => {
  await using dir = await mkdtempDisposable(join(tmpdir(), 'meshd-export-'))
  const path = join(dir.path, 'saved')
  await assert.rejects(exportSnapshot(dir.path, path, undefined), /has none/)
  const node = new FakeMesh(clock)
  const disk = new FsDisk(dir.path)
  await using history = new SnapshotHistory({
    node,
    disk,
    view: node.view,
    clock,
    log,
    version: productVersion,
  })
  for (const id of ['a', 'b', 'c']) {
    node.apply([{ kind: 'create', object: { kind: 'data-name', id, claims: [], body: {} } }])
    await history.capture()
  }
  const [newest, second] = await history.list()
  await truncate(join(dir.path, 'history', newest?.file ?? ''), 100)
  await exportSnapshot(dir.path, path, undefined)
  assert.equal(decodeSnapshot(await readFile(path)).index, second?.index)
  await assert.rejects(exportSnapshot(dir.path, path, undefined), /EEXIST/)
})
