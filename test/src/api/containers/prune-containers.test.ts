import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempDisposable } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { TrafficCluster } from '#test/src/manager/traffic/traffic-cluster.ts'
import { startApi } from '#test/support/api-server.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'
import { dockerAt } from '../fake-engine-api.ts'

test('a prune spares the last container of a sleeping service, and otherwise follows the engine', async () => {
  const cluster = new TrafficCluster({ 'mesh.sleep': '4s' }, 1)
  const task = cluster.running[0] ?? assert.fail()
  cluster.run(30)
  const old = { State: 'exited', Created: Date.UTC(2020, 5) / 1000, SizeRw: 10 }
  const containers = [
    { ...old, Id: 'sleeper', Labels: { 'mesh.task': task.id } },
    { ...old, Id: 'history', Labels: { 'mesh.task': 'another' } },
    { ...old, Id: 'paused', State: 'paused' },
    { ...old, Id: 'recent', Created: Math.floor(Date.now() / 1000) - 60 },
  ]
  const removed: string[] = []
  await using directory = await mkdtempDisposable(join(tmpdir(), 'prune-'))
  const socketPath = join(directory.path, 'docker.sock')
  await using engine = createServer(({ method, url = '' }, res) => {
    if (method !== 'GET') removed.push(url.replace('/containers/', ''))
    res.writeHead(method === 'DELETE' ? 204 : 200, { 'api-version': '1.51' })
    res.end(JSON.stringify(url.includes('/containers/json') ? containers : {}))
  })
  await once(engine.listen(socketPath), 'listening')
  const node = Object.assign(new FakeMesh(systemClock), { self: task.node })
  await using api = await startApi({ engine: dockerAt(socketPath), node, view: () => cluster.view })
  const prune = (filters: object) =>
    api.call('POST', `/containers/prune?filters=${encodeURIComponent(JSON.stringify(filters))}`)

  const cases: [object, string[]][] = [
    [{}, ['history', 'recent']],
    [{ label: ['mesh.task'] }, ['history']],
    [{ 'label!': ['mesh.task'] }, ['recent']],
    [{ until: ['24h'] }, ['history']],
    [{ until: ['2021-01-01'] }, ['history']],
    [{ until: ['2021-01-01T10:30+02:00'] }, ['history']],
    [{ until: ['1500000000'] }, []],
  ]
  for (const [filters, ContainersDeleted] of cases) {
    const SpaceReclaimed = 10 * ContainersDeleted.length
    assert.deepEqual((await prune(filters)).json, { ContainersDeleted, SpaceReclaimed })
    assert.deepEqual(removed.splice(0), ContainersDeleted)
  }
  assert.equal((await prune({ until: ['soon'] })).status, 400)
  assert.deepEqual(removed, [])
})
