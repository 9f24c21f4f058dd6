import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { serveBackupStore } from '#node/backup/store.ts'
import type { NodeStreams, StreamService } from '#node/streams/node-streams.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'

test('a request waits for a grant that arrives late, and is refused without one', async (t) => {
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
  serveBackupStore({
    streams,
    view: () => mesh.view(),
    watchView: (listener) => mesh.watchCatalog(listener),
    dataDir: '/nonexistent',
    clock,
    log: silentLog,
  })
  const admit = await served
  const peer = nodeId('worker')
  const { signal } = new AbortController()
  // The store looks for rclone only after it has admitted the request.
  const granted = assert.rejects(admit({ peer, params: { repository: 'own' }, signal }), /rclone/)
  const other = assert.rejects(admit({ peer, params: { repository: 'other' }, signal }), /may not/)
  const grant = { kind: 'backup-access', id: 'spare/own', claims: [], body: { Nodes: [peer] } }
  await mesh.propose([{ kind: 'create', object: grant }])
  await granted
  assert.equal(mesh.watcherCount, 1)
  clock.advance(3000)
  await other
  assert.equal(mesh.watcherCount, 0)
})
