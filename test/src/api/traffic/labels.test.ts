import assert from 'node:assert/strict'
import { test } from 'node:test'
import { startApi } from '#test/support/api-server.ts'

const container = (more: object) => ({ TaskTemplate: { ContainerSpec: { Image: 'a', ...more } } })
const volume = container({ Mounts: [{ Type: 'volume', Source: 'data', Target: '/data' }] })
const folder = container({ Mounts: [{ Type: 'bind', Source: '/srv/db', Target: '/data' }] })
const hostPort = {
  EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 80, PublishMode: 'host' }] },
}

const rejected: readonly [labels: Record<string, string>, spec: object, error: RegExp][] = [
  [{ 'mesh.canary': '50%,10%' }, {}, /rising shares/],
  [{ 'mesh.canary': '101%' }, {}, /rising shares/],
  [{ 'mesh.canary': '10%:soon' }, {}, /rising shares/],
  [{ 'mesh.canery': 'auto' }, {}, /did you mean mesh.canary\?/],
  [{ 'mesh.canary.check': 'none' }, {}, /no effect without mesh.canary/],
  [{ 'mesh.canary': 'auto', 'mesh.canary.check': 'errors,latency' }, {}, /protocol=http/],
  [{ 'mesh.canary': 'auto' }, { Mode: { Global: {} } }, /its mode is global/],
  [{ 'mesh.canary': 'auto' }, hostPort, /mode host/],
  [{ 'mesh.canary': 'auto' }, volume, /both versions would write to the volume data/],
  [{ 'mesh.canary': 'auto' }, folder, /both versions would write to \/srv\/db/],
  [{ 'mesh.sleep': '0s' }, {}, /at least 1s/],
  [{ 'mesh.sleep': '1m' }, {}, /no traffic could wake it/],
  [{ 'mesh.sleep': '1m' }, hostPort, /mode host/],
  [{ 'mesh.sleep': '1m' }, { EndpointSpec: { Mode: 'dnsrr' } }, /no address while it sleeps/],
  [{ 'mesh.scale': '0-3' }, {}, /mesh.sleep scales to zero/],
  [{ 'mesh.scale': '1-3' }, volume, /its volume data holds data on one node/],
  [{ 'mesh.scale': '1-3' }, folder, /\/srv\/db holds data on one node/],
  [{ 'mesh.scale': '1-3', 'mesh.scale.requests': '10' }, {}, /protocol=http/],
  [{ 'mesh.rebalance': 'true' }, volume, /have data of their node mounted/],
]

test('a label that cannot work on its service is rejected with the reason', async () => {
  await using api = await startApi()
  for (const [Labels, spec, error] of rejected) {
    const body = { Name: 'web', Labels, ...container({}), ...spec }
    assert.match(JSON.stringify(await api.call('POST', '/services/create', body)), error)
  }
  assert.deepEqual(api.mesh.view().catalog.list('service'), [])
})

test('a folder that is shared, or that several replicas write, allows further tasks', async () => {
  await using api = await startApi()
  const shared = { 'mesh.volume.shared': '/data' }
  const specs = [
    { Name: 'shared', Labels: { 'mesh.canary': 'auto', ...shared } },
    { Name: 'pair', Labels: { 'mesh.canary': 'auto' }, Mode: { Replicated: { Replicas: 2 } } },
    { Name: 'scaled', Labels: { 'mesh.scale': '1-3', 'mesh.scale.cpu': '0.5', ...shared } },
  ]
  for (const spec of specs) {
    const answer = await api.call('POST', '/services/create', { ...spec, ...folder })
    assert.equal(answer.status, 201, JSON.stringify(answer))
  }
})

test('promote and preview need a canary', async () => {
  await using api = await startApi()
  const spec = { Name: 'web', Labels: { 'mesh.canary': 'auto' }, ...container({}) }
  assert.equal((await api.call('POST', '/services/create', spec)).status, 201)
  for (const action of ['promote', 'preview']) {
    assert.equal((await api.call('POST', `/services/web/${action}`)).status, 409)
  }
})

test('a deploy says what a canary does not judge', async () => {
  await using api = await startApi()
  const warningsOf = async (port: number, Protocol: string | null, labels = {}) => {
    const Ports = Protocol === null ? [] : [{ Protocol, PublishedPort: port, TargetPort: 80 }]
    const Labels = { 'mesh.canary': 'auto', ...labels }
    const spec = { Name: `web${port}`, Labels, ...container({}), EndpointSpec: { Ports } }
    return JSON.stringify(await api.call('POST', '/services/create', spec))
  }
  assert.match(
    await warningsOf(81, 'tcp'),
    /judged: failed tasks and refused connections on port 81; not judged: responses on port 81/,
  )
  assert.match(await warningsOf(82, 'udp'), /not judged: traffic through port 82\/udp/)
  assert.match(await warningsOf(83, null), /judged: failed tasks; not judged: any traffic/)
  assert.doesNotMatch(await warningsOf(84, 'tcp', { 'mesh.ingress.84.protocol': 'http' }), /judged/)
  assert.doesNotMatch(await warningsOf(85, 'tcp', { 'mesh.canary.check': 'none' }), /judged/)
  assert.doesNotMatch(await warningsOf(86, null, { 'mesh.route': 'a.test:80' }), /judged/)
})
