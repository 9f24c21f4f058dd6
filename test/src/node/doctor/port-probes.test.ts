import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type AddressInfo } from 'node:net'
import { test } from 'node:test'
import type { ObservedParts } from '#node/doctor/node-parts.ts'
import { probePeerPorts, probePublishedPorts, probeRouteTargets } from '#node/doctor/port-probes.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { TrafficCluster } from '#test/src/manager/traffic/traffic-cluster.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'

/** Probes the service's listener at a closed port, so that each connection shows as an error. */
function partsOf(labels: Record<string, string>): ObservedParts {
  const cluster = new TrafficCluster(labels, 1)
  const listener = { ...cluster.listener, port: 1, endpoints: [] }
  const addresses = [{ host: '127.0.0.1', state: 'bound' }]
  const nodes = new Map([...cluster.members.keys()].map((id) => [id, { publishAddr: '0.0.0.0' }]))
  return {
    clock: systemClock,
    node: { self: idOf('n1') },
    view: () => ({ catalog: cluster.catalog, observed: { ...cluster.view.observed, nodes } }),
    routes: () => ({ listeners: [listener], localTasks: [] }),
    ingressPorts: () => [{ ...listener, addresses, errors: [], tasks: 1 }],
  } as unknown as ObservedParts
}

test('no probe connects to a port on which that counts as a client of a service that may sleep', async () => {
  const tcp = { 'mesh.ingress.8080.protocol': 'tcp' }
  const cases: [Record<string, string>, boolean][] = [
    [tcp, true],
    [{ 'mesh.sleep': '1m' }, true],
    [{ ...tcp, 'mesh.sleep': '1m' }, false],
  ]
  for (const [labels, isProbed] of cases) {
    const parts = partsOf(labels)
    const [port] = (await probePublishedPorts(parts)) ?? []
    assert.deepEqual([port?.connectError !== null, !port?.wakesService], [isProbed, isProbed])
    assert.equal((await probePeerPorts(parts)).length, Number(isProbed))
  }
})

test('the target of a route is probed at the address that the edge dials', async () => {
  await using server = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const targets = { [port]: '127.0.0.1:1' }
  const localTasks = [
    { task: 'open', targets, edgeHost: '127.0.0.1' },
    { task: 'closed', targets },
    { task: 'stopping', targets, draining: true },
  ]
  const edgeUpstreams = localTasks.map(({ task }) => {
    const endpoints = [{ task, node: idOf('n1'), targetPort: port }]
    return { protocol: 'tcp', serviceName: task, port, endpoints }
  })
  const parts = { ...partsOf({}), routes: () => ({ localTasks, edgeUpstreams }) }
  assert.deepEqual(await probeRouteTargets(parts as unknown as ObservedParts), [`closed:${port}`])
})
