import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ObservedParts } from '#node/doctor/node-parts.ts'
import { probePeerPorts, probePublishedPorts } from '#node/doctor/port-probes.ts'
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
