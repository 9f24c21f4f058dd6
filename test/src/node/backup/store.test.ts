import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { BackupStore } from '#node/backup/store.ts'
import type { NodeStreams, StreamService } from '#node/streams/node-streams.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { joiningNode } from '#test/support/fakes/fake-node.ts'

test('a store waits for a promotion that arrives late, and refuses a worker even its own repository', async (t) => {
  const path = process.env['PATH']
  t.after(() => void (process.env['PATH'] = path))
  process.env['PATH'] = '/nonexistent'
  const clock = new FakeClock()
  const mesh = new FakeMesh(clock)
  const { promise: served, resolve } = Promise.withResolvers<StreamService>()
  const streams: Pick<NodeStreams, 'serve'> = {
    serve(_, handler) {
      resolve(handler)
      return new DisposableStack()
    },
  }
  using _ = new BackupStore({
    node: mesh,
    streams,
    view: () => mesh.view(),
    watchView: (listener) => mesh.watchCatalog(listener),
    dataDir: '/nonexistent',
    clock,
    log: silentLog,
  })
  const admit = await served
  const { signal } = new AbortController()
  const params = { repository: 'own' }
  const worker = nodeId('worker')
  const promoted = nodeId('promoted')
  const grant = { kind: 'backup-access', id: 'spare/own', claims: [], body: { Nodes: [worker] } }
  await mesh.propose([{ kind: 'create', object: grant }])
  // The store looks for rclone only after it has admitted the request.
  const granted = assert.rejects(admit({ peer: promoted, params, signal }), /rclone/)
  const other = assert.rejects(admit({ peer: worker, params, signal }), /only a manager/)
  const manager = joiningNode(promoted, 'promoted', '127.0.0.9', { role: 'manager' })
  await mesh.propose(meshPolicy.admit(manager, clock.nowMs()))
  await granted
  assert.equal(mesh.watcherCount, 1)
  clock.advance(3000)
  await other
  assert.equal(mesh.watcherCount, 0)
})
