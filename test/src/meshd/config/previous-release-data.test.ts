// `previous-release-data.json` holds, in base64, the data directories of a manager and a worker of
// meshd 0.6.0 (commit 6e58498e), and a snapshot of their cluster. Its keys are used nowhere else. No
// daemon is started, so it does not matter that the certificates expire.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { silentLog as log } from '#mesh/base/log.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { loadRaftIncarnation } from '#mesh/node/consensus/raft-incarnation.ts'
import { StateMachine } from '#mesh/node/consensus/state-machine.ts'
import { loadNodeState } from '#mesh/node/node-state.ts'
import { loadCatalogCache } from '#mesh/node/replica/catalog-cache.ts'
import { RaftStorage } from '#mesh/storage/raft-storage.ts'
import { checkDataDirVersion } from '#meshd/config/data-dir-version.ts'
import { loadSettings } from '#meshd/config/saved-settings.ts'
import { storedEdgeSettings } from '#model/cluster/edge.ts'
import { parseMeshLabels } from '#model/labels/mesh-labels.ts'
import { networksOf } from '#model/network.ts'
import { dataByName } from '#model/secrets/data-object.ts'
import { serviceByName } from '#model/service.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { startApi } from '#test/support/api-server.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'

const text = readFileSync(new URL('previous-release-data.json', import.meta.url), 'utf8')
const files = JSON.parse(text) as Record<string, string>
const fileAt = (path: string): Buffer => Buffer.from(files[path] ?? assert.fail(path), 'base64')

/** Reads the files that every node has, as a start does. */
async function openDataDir(role: 'manager' | 'worker'): Promise<MemoryDisk> {
  const disk = new MemoryDisk()
  for (const path of Object.keys(files).filter((it) => it.startsWith(`${role}/`))) {
    await disk.replace(path.slice(role.length + 1), fileAt(path))
  }
  // An upgrade passes through every minor release, and none of them need have rewritten a file.
  for (const version of ['0.7.0', '0.8.0', productVersion]) {
    await checkDataDirVersion(disk, version)
  }
  assert.partialDeepStrictEqual(await loadSettings(disk), {
    flags: { name: role, runtime: 'process' },
  })
  const { identity, knownPeers } = (await loadNodeState(disk)) ?? assert.fail()
  assert.deepEqual([identity.role, knownPeers.members.length], [role, 2])
  return disk
}

function assertContent(catalog: CatalogReader): void {
  const secret = dataByName(catalog, 'secret', 'password')
  assert.equal(secret?.body.Spec.Data, btoa('hunter2'))
  assert.equal(dataByName(catalog, 'config', 'settings')?.body.Spec.Data, btoa('a=1'))
  const network = networksOf(catalog).find(({ name }) => name === 'back')
  assert.equal(network?.subnet, '10.5.0.0/24')
  assert.partialDeepStrictEqual(serviceByName(catalog, 'db')?.body.Spec.TaskTemplate, {
    ContainerSpec: { Secrets: [{ SecretID: secret.id }], Mounts: [{ Source: 'data' }] },
    Networks: [{ Target: network.id }],
  })
  const { Spec } = serviceByName(catalog, 'web')?.body ?? assert.fail()
  const { ingress, problems } = parseMeshLabels(Spec.Labels ?? {})
  assert.deepEqual([Spec.Mode, problems], [{ Replicated: { Replicas: 2 } }, []])
  assert.equal(ingress.get(18_581)?.responseTimeoutMs, 30_000)
  assert.equal(storedEdgeSettings(catalog).Enabled, true)
}

test("loads a manager's data directory of 0.6", async (t) => {
  const disk = await openDataDir('manager')
  assert.equal((await loadRaftIncarnation(disk)).hasLog, true)
  const storage = await RaftStorage.open({ disk, log, mustExist: true })
  t.after(() => storage.close())
  const state = new StateMachine()
  const entries = storage.entries(1, storage.lastIndex() + 1, Infinity)
  for (const entry of typeof entries === 'string' ? assert.fail(entries) : entries) {
    state.apply(entry)
  }
  assertContent(state.catalog)
  assert.deepEqual([state.catalog.list('node').length, state.catalog.list('task').length], [2, 4])
})

test("loads a worker's data directory of 0.6", async () => {
  const cached = await loadCatalogCache(await openDataDir('worker'), log)
  assert.partialDeepStrictEqual(
    cached?.upserts.filter(({ kind }) => kind === 'task'),
    [{ body: { DesiredState: 'running' } }],
  )
})

test('restores a snapshot of 0.6', async () => {
  await using server = await startApi()
  const restored = await server.call('POST', '/mesh/snapshot?force=1', fileAt('cluster.snap'))
  assert.equal(restored.status, 200, restored.text)
  assertContent(server.mesh.view().catalog)
})
