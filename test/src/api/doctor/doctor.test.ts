import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type AddressInfo } from 'node:net'
import { test } from 'node:test'
import type { DoctorReport } from '#model/diagnosis/report.ts'
import { probeHostPorts } from '#node/doctor/host-port-probes.ts'
import type { ObservedParts } from '#node/doctor/node-parts.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { startApi } from '#test/support/api-server.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'

test('a write during the examination is no Raft lag', async () => {
  const mesh = new FakeMesh(systemClock, ['n1'])
  let index = 1
  // As in a daemon, the catalog of a view follows later writes.
  const catalog = new Proxy(mesh.view().catalog, {
    get(target, key) {
      const value: unknown = key === 'index' ? index : Reflect.get(target, key)
      return typeof value === 'function' ? value.bind(target) : value
    },
  })
  await using server = await startApi({
    node: mesh,
    view: () => ({ ...mesh.view(), catalog }),
    ingressPorts() {
      index++
      return []
    },
  })
  const { Checks } = (await server.call('GET', '/mesh/doctor')).json as DoctorReport
  assert.equal(Checks.find(({ Name }) => Name === 'raft')?.Status, 'ok')
  assert.ok(index > 1)
})

test('a manager that is demoted during the examination reports as a worker', async () => {
  const mesh = new FakeMesh(systemClock, ['n1'])
  await using server = await startApi({
    node: mesh,
    async probeTargets() {
      mesh.role = 'worker'
      return []
    },
  })
  const statuses = async (): Promise<string[]> => {
    const { Checks } = (await server.call('GET', '/mesh/doctor')).json as DoctorReport
    return Checks.map(({ Name, Status }) => `${Name} ${Status}`)
  }

  const duringDemotion = await statuses()
  assert.deepEqual(duringDemotion, await statuses())
})

test('the host-mode port of a task is probed', async (t) => {
  const mesh = new FakeMesh(systemClock, ['n1'])
  const listener = createServer((socket) => socket.destroy())
  await once(listener.listen(0, '127.0.0.1'), 'listening')
  t.after(() => listener.close())
  const { port } = listener.address() as AddressInfo
  const record = { state: 'running', containerId: 'a', hostPorts: [{ publishedPort: port }] }
  const tasks = new Map([[mesh.self, new Map([['task', record]])]])
  const Ports = ['0.0.0.0', '::'].map((IP) => ({ IP, PublicPort: port, Type: 'tcp' }))
  const Labels = { 'com.docker.swarm.service.name': 'proxy' }
  const parts = {
    node: mesh,
    clock: systemClock,
    view: () => ({ catalog: mesh.view().catalog, observed: { tasks } }),
    readEngine: async () => ['a', 'stand-alone'].map((Id) => ({ Id, Labels, Ports })),
  } as unknown as ObservedParts
  const probe = async () => (await probeHostPorts(parts)).map((it) => [it.service, it.taskError])
  assert.deepEqual(await probe(), [['proxy', null]])
  listener.close()
  assert.deepEqual(await probe(), [['proxy', 'ECONNREFUSED']])
})
