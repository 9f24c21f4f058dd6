import assert from 'node:assert/strict'
import { test } from 'node:test'
import { startApi } from '#test/support/api-server.ts'
import { waitFor } from '#test/support/eventually.ts'
import { dockerAt, startEngine } from '../fake-engine-api.ts'

const bridgeId = 'b'.repeat(64)

/** An API with the attachable overlay `app`, whose engine has the local network `local`. */
async function setUp() {
  await using scope = new AsyncDisposableStack()
  const engine = scope.use(await startEngine())
  const networks: object[] = [{ Id: 'a'.repeat(64), Name: 'local' }]
  engine.responses.set('GET /networks', networks)
  const server = scope.use(await startApi({ engine: dockerAt(engine.socketPath) }))
  const IPAM = { Config: [{ Subnet: '10.9.0.0/24' }] }
  await server.call('POST', '/networks/create', {
    Name: 'app',
    Driver: 'overlay',
    Attachable: true,
    IPAM,
  })
  const [stored] = server.mesh.view().catalog.list('network')
  assert.ok(stored)
  const { id, version: ifVersion } = stored
  // The nodes of the fake cluster have the process runtime, and so get no range.
  const range = '10.9.0.128/28'
  const body = { ...(stored.body as object), NodeRanges: { [server.mesh.self]: range } }
  server.mesh.apply([{ kind: 'update', object: { ...stored, body }, ifVersion }])
  const bridge = { Id: bridgeId, Name: 'app', Labels: { 'mesh.network': id } }
  const resources = scope.move()
  return {
    engine,
    server,
    networks,
    id,
    range,
    addBridge: () => networks.push({ ...bridge, IPAM: { Config: [{ IPRange: range }] } }),
    posted: () => engine.requests.filter(({ req }) => req.method === 'POST'),
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  }
}

test('a create waits for the bridge, and then names it and its gateway to the engine', async () => {
  await using fixture = await setUp()
  const { server, engine, id, posted } = fixture
  server.mesh.role = 'worker'
  const ulimit = '"Hard":9223372036854775807'
  const host = `"NetworkMode":"${id}","Dns":["192.0.2.1"],"Ulimits":[{${ulimit}}]`
  const endpoints = `"${id}":{"NetworkID":"${id}","Aliases":["x"]},"local":{}`
  const body = `{"HostConfig":{${host}},"NetworkingConfig":{"EndpointsConfig":{${endpoints}}}}`
  const listings = engine.requests.length
  const created = server.call('POST', '/containers/create?name=c', body)
  await waitFor('it looked twice', () => engine.requests.length >= listings + 2)
  assert.deepEqual(posted(), [])
  fixture.addBridge()
  assert.equal((await created).status, 200)
  const sent = posted()[0]?.body ?? ''
  assert.ok(sent.includes(ulimit), sent)
  const { HostConfig, NetworkingConfig } = JSON.parse(sent) as Record<
    string,
    Record<string, unknown>
  >
  assert.equal(HostConfig?.['NetworkMode'], 'app')
  assert.deepEqual(HostConfig['Dns'], ['10.9.0.1', '192.0.2.1'])
  assert.deepEqual(NetworkingConfig, { EndpointsConfig: { app: { Aliases: ['x'] }, local: {} } })
})

test('a create that names no overlay reaches the engine unchanged', async () => {
  await using fixture = await setUp()
  const modes = ['default', 'container:app', 'local', 'aaa', 'unknown']
  const bodies = [
    ...modes.map((mode) => `{ "HostConfig": { "NetworkMode": "${mode}" } }`),
    '{',
    '[]',
  ]
  for (const body of bodies) await fixture.server.call('POST', '/containers/create', body)
  assert.deepEqual(
    fixture.posted().map(({ body }) => body),
    bodies,
  )
})

test('refuses mesh.callers, which would not guard the container', async () => {
  await using fixture = await setUp()
  const Labels = { 'mesh.callers': 'none' }
  const { status, text } = await fixture.server.call('POST', '/containers/create', { Labels })
  assert.match(text, /cannot restrict a stand-alone container/)
  assert.deepEqual([status, fixture.posted()], [400, []])
})

test('refuses a network or an address that a container cannot have', async () => {
  await using fixture = await setUp()
  const { server, networks, id, range } = fixture
  await server.call('POST', '/networks/create', { Name: 'closed', Driver: 'overlay' })
  const connect = async (network: string, IPv4Address?: string): Promise<string> => {
    const body = { Container: 'c', EndpointConfig: { IPAMConfig: { IPv4Address } } }
    const { status, text } = await server.call('POST', `/networks/${network}/connect`, body)
    return `${status} ${text}`
  }
  fixture.addBridge()
  assert.match(await connect('closed'), /^403 .*network closed not manually attachable/)
  assert.match(await connect('app', '10.9.0.2'), new RegExp(`^400 .*on network app from ${range}`))
  networks.push({ Id: 'c'.repeat(64), Name: 'removed', Labels: { 'mesh.network': 'x'.repeat(25) } })
  assert.match(await connect('removed'), /^404 .*network removed not found/)
  assert.deepEqual(fixture.posted(), [])
  assert.match(await connect(id, range.split('/')[0]), /^200 .*\/networks\/app\/connect/)
  networks.splice(1, 1, { Id: 'd'.repeat(64), Name: 'app' })
  assert.match(await connect(id), /^409 .*local network of the same name/)
})

test("a listing is filtered by an overlay's id, and shows that id", async () => {
  await using fixture = await setUp()
  const { server, engine, id } = fixture
  fixture.addBridge()
  const Labels = { note: `"NetworkID":"${bridgeId}"` }
  const containerOn = (NetworkID: string) => [
    { Labels, NetworkSettings: { Networks: { app: { NetworkID } } } },
  ]
  engine.responses.set('GET /containers/json', containerOn(bridgeId))
  for (const [network, expected] of [
    [
      [id, 'local'],
      ['app', 'local'],
    ],
    [{ [id.slice(0, 12)]: true }, { app: true }],
  ]) {
    const query = new URLSearchParams({ filters: JSON.stringify({ network }) })
    const { json } = await server.call('GET', `/containers/json?${query.toString()}`)
    assert.deepEqual(json, containerOn(id))
    const { searchParams } = new URL(`http://docker${engine.requests.at(-1)?.req.url}`)
    assert.equal(searchParams.get('filters'), JSON.stringify({ network: expected }))
  }
})
