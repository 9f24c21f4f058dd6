import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describePeer } from '#ingress/http/message/forwarding.ts'
import { InternalCalls } from '#ingress/upstream/internal-calls.ts'
import { RouteIndex } from '#ingress/upstream/route-index.ts'
import type { CallPolicy } from '#model/calls/call-grant.ts'
import { redirectedPortsOf } from '#node/routing/derive-internal.ts'
import { applyRouteDelta, diffRoutes } from '#wire/tables/route-delta.ts'
import { deriveRoutes } from '#test/support/derive-tables.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import { endpointAt, networkOf } from '#test/support/overlay/frames.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'

const self = idOf('n1')
const vip = { host: '10.0.1.100', port: 80 }

/** A local task of `api` with the internal port 80. Its port 81 is also published. */
function setUp() {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  const empty = deriveRoutes({ view: cluster.view, self, version: 1 })
  const Networks = [{ Target: cluster.addNetwork('back', '10.0.1.0/24') }]
  cluster.addService('api', {
    TaskTemplate: { ContainerSpec: { Image: 'api' }, Networks },
    Labels: { 'mesh.http': '80,81' },
    EndpointSpec: { Ports: [{ Protocol: 'tcp', PublishedPort: 8081, TargetPort: 81 }] },
  })
  cluster.converge()
  const table = deriveRoutes({ view: cluster.view, self, version: 2 })
  const routes = new RouteIndex(systemClock)
  routes.replace(applyRouteDelta(empty, diffRoutes(empty, table)))

  const { id: task, serviceId } = cluster.running[0] ?? assert.fail()
  const calls = new InternalCalls(routes)
  const setGuard = (guard?: CallPolicy): void => {
    const network = networkOf('back', '10.0.1', {
      isAttachable: false,
      endpoints: [
        { ...endpointAt(self, '10.0.1.2'), id: task, serviceId },
        { ...endpointAt(self, '10.0.1.3'), serviceId: 'app' },
        { ...endpointAt(idOf('n2'), '10.0.1.4'), serviceId: 'app' },
        { ...endpointAt(idOf('n3'), '10.0.1.5'), serviceId: 'foe' },
      ],
      services: [
        { id: serviceId, name: 'api', aliases: [], vip: vip.host },
        { id: 'app', name: 'shop_app', aliases: [] },
      ],
      ...(guard && { guards: { [serviceId]: guard } }),
    })
    calls.table = { version: 1, self, networks: [network] }
  }
  setGuard()
  return { cluster, calls, task, setGuard }
}

test('a call needs a local caller on the network, a declared port and a lasting permission', () => {
  const { calls, setGuard } = setUp()
  const call = calls.admit('10.0.1.3', vip) ?? assert.fail()
  assert.equal(Buffer.from(call.callerName).toString(), 'shop_app')
  assert.match(call.listener.route.upstream.seriesId, /\/internal\/80$/)
  assert.equal(calls.admit('10.0.1.9', vip)?.callerName.length, 0)
  assert.equal(calls.admit('10.0.1.3', { ...vip, port: 82 }), null)
  assert.equal(calls.admit('10.0.1.4', vip), null)
  assert.equal(calls.admit('10.0.2.3', vip), null)

  setGuard([{ serviceId: 'app' }])
  assert.equal(call.isAllowed(), true)
  assert.equal(calls.admit('10.0.1.9', vip), null)
  setGuard([{ serviceId: 'app', port: 81 }])
  assert.equal(call.isAllowed(), false)
})

test('the default Host of a call is the address that the caller has dialled', () => {
  const client = {
    remoteAddress: { host: '10.0.1.3', port: 40_000 },
    localAddress: { host: '10.0.1.1', port: 7954 },
    scheme: 'http',
  } as const
  const peer = describePeer(client, new Set(), false, setUp().calls.admit('10.0.1.3', vip))
  assert.equal(Buffer.from(peer.localAuthority()).toString(), '10.0.1.100:80')
})

test('a peer dials an unpublished internal port only if it has an allowed caller', () => {
  const { calls, task, setGuard } = setUp()
  const admitted = (targetPort: number): string =>
    ['n2', 'n3', 'n4'].filter((it) => calls.admitsPeer(idOf(it), { task, targetPort })).join()
  assert.equal(admitted(80), 'n2,n3')
  setGuard([{ serviceId: 'app' }])
  assert.equal(admitted(80), 'n2')
  assert.equal(admitted(81), 'n2,n3,n4')
})

test('a new port stays with the kernel while a task lacks it', () => {
  const { cluster } = setUp()
  const service = { ...cluster.service('api'), labels: { 'mesh.http': '80,82' } }
  assert.deepEqual(redirectedPortsOf(service, cluster.running), [80])
  assert.deepEqual(redirectedPortsOf(service, []), [80, 82])
})
