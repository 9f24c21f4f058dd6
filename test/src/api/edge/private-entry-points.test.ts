// Private entry points against the API of a fake cluster. `test/long/edge` has the real interfaces.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isInRanges } from '#mesh/base/ip-address.ts'
import { coversChecks } from '#model/access/guard-strength.ts'
import { withReachableChallenge } from '#model/certificates/challenge-choice.ts'
import { compiledEdgeOf } from '#model/cluster/edge.ts'
import type { AcmeSettings } from '#model/edge/acme-settings.ts'
import { selectAddresses } from '#model/edge/listen.ts'
import { admittedRangesOf, isPrivateEntryPoint } from '#model/edge/private-entry-points.ts'
import { defaultEdgeSettings, type EntryPointSettings } from '#model/edge/settings.ts'
import { entryPointListeners } from '#node/routing/derive-edge.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'

const run = (api: ApiServer, line: string) => meshctl(api.socketPath, line.split(' '))
const catalogOf = (api: ApiServer) => api.mesh.view().catalog

/** Starts an edge with the entry point `vpn`, and the site `wiki.test` on it. */
async function startEdge(): Promise<ApiServer> {
  const api = await startApi()
  await succeeded(run(api, 'edge enable'))
  await succeeded(run(api, 'edge update --entrypoint-add vpn=wg0:443'))
  const label = '--label mesh.route.entrypoints=vpn --label mesh.route.redirect-from=w.test'
  await succeeded(run(api, `service create -d --name wiki --route wiki.test:80 ${label} x`))
  return api
}

test('an address, a subnet and an interface select what the node has of them', () => {
  const all = [
    { link: 2, address: '192.0.2.1' },
    { link: 3, address: '10.8.0.1' },
    { link: 3, address: 'fd00::1' },
    { link: 3, address: 'fe80::1' },
    { link: 4, address: '10.9.0.200', isPinned: true as const },
  ]
  const select = (item: string) =>
    selectAddresses(item, all, (name) => (name === 'wg0' ? 3 : null)).map((it) => it.address)

  assert.deepEqual(select('wg0'), ['10.8.0.1', 'fd00::1'])
  assert.deepEqual(select('10.0.0.0/8'), ['10.8.0.1'])
  assert.deepEqual(select('FD00:0::1'), ['fd00::1'])
  assert.deepEqual(['wg1', '10.8.0.2', '10.7.0.0/24'].flatMap(select), [])
})

test('entry points share a port only on different addresses', async () => {
  await using api = await startEdge()
  const add = (value: string) => run(api, `edge update --entrypoint-add ${value}`)
  const { out } = await succeeded(add('lan=10.0.0.0/8+[fd00::1]:443,db=wg0:5432'))
  assert.match(out, /lan 10\.0\.0\.0\/8\+\[fd00::1]:443\/tcp/)
  const listeners = entryPointListeners(catalogOf(api), api.mesh.self)
  assert.deepEqual(
    listeners.map((it) => [it.port, it.entryPoint, it.privateEntryPoints?.map(({ name }) => name)]),
    [
      [80, 'web', undefined],
      [443, 'websecure', ['vpn', 'lan']],
      [5432, '', ['db']],
    ],
  )

  assert.match((await add('other=wg0:443')).err, /vpn and other both use port 443\/tcp on wg0/)
  assert.match((await add('dns=wg0:53/udp')).err, /only a TCP entry point can have one/)
  assert.match((await add('x=wg0:81/internal')).err, /open only at aliases/)
  for (const place of ['0.0.0.0', '[::]', '10.8.0', '10.8.0.1/33', 'wg0+', 'localhost']) {
    assert.match((await add(`x=${place}:81`)).err, /one address, a CIDR or an interface/, place)
  }
})

test('a site of mesh.route is only on the entry points that it names', async () => {
  await using api = await startEdge()
  const routes = () =>
    compiledEdgeOf(catalogOf(api))?.routes.http.map((it) => `${it.name} ${it.entryPoints.join()}`)
  assert.deepEqual(routes(), ['wiki.test@mesh vpn', 'w.test@mesh vpn'])
  assert.match((await run(api, 'access')).out, /private clients on wg0 +limit to wg0/)

  assert.match((await run(api, 'route ls')).out, /wiki\.test +vpn +terminate/)

  // Whatever makes the site public needs an answer.
  for (const line of [
    'service update -d --label-rm mesh.route.entrypoints wiki',
    'service update -d --label-add mesh.route.entrypoints=vpn,websecure wiki',
    'edge update --entrypoint-add vpn=8443',
  ]) {
    const { code, out, err } = await run(api, `${line} --dry-run`)
    assert.equal(code, 4, `${line}\n${out}${err}`)
  }

  const both = '--label mesh.route.entrypoints=vpn,websecure'
  await succeeded(run(api, `service create -d --name shop --route shop.test:80 ${both} x`))
  assert.deepEqual(
    routes()?.filter((it) => it.startsWith('shop')),
    ['shop.test@mesh websecure,vpn', 'shop.test@mesh-redirect web'],
  )

  // Without its entry point, the site is nowhere.
  await api.call('POST', '/mesh/edge', { RemovedEntryPoints: ['vpn'] })
  assert.doesNotMatch(routes()?.join('\n') ?? '', /wiki\S* \w/)
  assert.match(
    (await run(api, 'route ls')).out,
    /private one with .* vpn=ADDRESS:PORT`, or a public one with vpn=PORT/,
  )
})

test('a wider private entry point needs an answer for each site that was private', async () => {
  await using api = await startEdge()
  const both = '--label mesh.route.entrypoints=vpn,websecure'
  await succeeded(run(api, `service create -d --name shop --route shop.test:80 ${both} x`))
  const set = (value: string) => run(api, `edge update --entrypoint-add vpn=${value}`)

  for (const value of ['wg0+eth0:443', 'eth0:443', 'wg0+eth0:8443']) {
    const { code, err } = await set(value)
    assert.equal(code, 4, value)
    assert.match(err, /opens wiki\.test .* vpn loses its limit to wg0 \(risk guard:wiki\.test:/)
    assert.doesNotMatch(err, /guard:shop/)
  }

  assert.match((await set('0.0.0.0/0:443')).err, /risk guard:wiki\.test:/)

  await succeeded(set('wg0+10.8.0.0/24:443 --accept guard:wiki.test:wiki'))
  await succeeded(set('10.8.0.1:443'))
  assert.match((await set('10.8.0.1:8443')).err, /risk guard:wiki\.test:/)
})

test('a private subnet takes the place of an interface without an answer, and a public one does not', async () => {
  await using api = await startEdge()
  const set = (value: string) => run(api, `edge update --entrypoint-add vpn=${value}`)

  assert.match((await set('eth0:443')).err, /opens wiki\.test .* to private clients on eth0,/)
  assert.match(
    (await set('203.0.113.0/24:443')).err,
    /to private clients and 203\.0\.113\.0\/24 on/,
  )
  for (const value of ['192.168.0.0/15', 'wg0+192.168.77.0/24', '10.8.0.0/24+192.168.77.0/24']) {
    assert.equal((await set(`${value}:443`)).code, 4, value)
  }

  const { out, err } = await succeeded(set('192.168.77.0/24:443'))
  assert.doesNotMatch(out + err, /opens/)
  assert.equal((await set('192.168.1.0/25:443')).code, 4)

  // The subnet of another entry point stands for no interface.
  const vpn = { kind: 'entry-point', name: 'vpn', listen: ['wg0'] } as const
  assert.ok(!coversChecks([{ ...vpn, name: 'lan', listen: ['192.168.77.0/24'] }], [vpn]))
})

const other = (more: Partial<EntryPointSettings>): EntryPointSettings[] => [
  { Name: 'other', Protocol: 'tcp', Port: 8443, ...more },
]

const isPrivate = (
  Listen: string[],
  Port: number,
  Name = 'x',
  others: EntryPointSettings[] = [],
) => {
  const entryPoint = { Name, Protocol: 'tcp', Port, Listen } as const
  const EntryPoints = [...defaultEdgeSettings.EntryPoints, ...others, entryPoint]
  return isPrivateEntryPoint(entryPoint, { EntryPoints })
}

test('only a subnet, an interface, or a private address beside a public entry point is private', () => {
  assert.ok(isPrivate(['eth0'], 8443) && isPrivate(['203.0.113.0/24'], 8443))
  assert.ok(
    isPrivate(['10.8.0.1'], 443) && isPrivate(['100.64.0.1'], 443) && isPrivate(['fd00::1'], 80),
  )
  assert.ok(isPrivate(['10.8.0.1'], 8443, 'x', other({ Listen: ['203.0.113.1'] })))
  assert.ok(!isPrivate(['203.0.113.1'], 443) && !isPrivate(['10.8.0.1'], 8443))
  assert.ok(!isPrivate(['eth0'], 443, 'websecure'))
  for (const more of [
    { Listen: ['10.9.0.1'] },
    { IsInternal: true },
    { Protocol: 'udp' },
  ] as const) {
    assert.ok(!isPrivate(['10.8.0.1'], 8443, 'x', other(more)), JSON.stringify(more))
  }
})

test("a private entry point admits the private ranges, its subnets, and its interface's IPv6 subnets", () => {
  const ranges = admittedRangesOf(
    ['eth0', '198.51.100.0/24', '192.0.2.1'],
    [
      { address: '203.0.113.1', prefixLength: 24 },
      { address: '2001:db8:1::1', prefixLength: 64 },
    ],
  )
  const admitted = [
    '10.1.2.3',
    '172.31.0.1',
    '100.100.0.1',
    'fd00::9',
    '198.51.100.9',
    '2001:db8:1::9',
  ]
  const refused = [
    '203.0.113.9',
    '192.0.2.1',
    '172.32.0.1',
    '240.0.0.1',
    '2001:db8:2::9',
    'unknown',
  ]
  assert.deepEqual(
    [...admitted, ...refused].filter((it) => isInRanges(it, ranges)),
    admitted,
  )
})

test('a router that is public too bypasses no limit, but a second way to a private site does', async () => {
  await using api = await startEdge()
  const both = '--label mesh.route.entrypoints=vpn,websecure'
  await succeeded(run(api, `service create -d --name shop --route shop.test:80 ${both} x`))
  assert.doesNotMatch((await run(api, 'access')).err, /bypass/)

  await succeeded(
    run(
      api,
      'service update -d --publish-add 8080:80 --accept guard:published-port/8080:wiki wiki',
    ),
  )
  assert.match(
    (await run(api, 'access')).err,
    /wiki: anyone can reach it through port 8080, without the limit/,
  )
})

test('an address that only says where to listen is no guard', async () => {
  await using api = await startEdge()
  await succeeded(
    run(api, 'edge update --entrypoint-add vpn=10.8.0.1:8443 --accept guard:wiki.test:wiki'),
  )
  assert.match((await run(api, 'access')).out, /anyone who can reach 10\.8\.0\.1 +none/)
})

test('ACME takes a challenge that can reach the edge', async () => {
  await using api = await startEdge()
  await succeeded(run(api, 'service create -d --name shop --route shop.test:80 x'))
  const challengeOf = (name: string, acme: AcmeSettings) =>
    withReachableChallenge(acme, name, compiledEdgeOf(catalogOf(api))).Challenge

  const withDns = { Challenge: 'http-01', Dns: { Provider: 'cloudflare', Secret: 's' } } as const
  assert.equal(challengeOf('wiki.test', withDns), 'dns-01')
  assert.equal(challengeOf('shop.test', withDns), 'http-01')
  assert.equal(challengeOf('shop.test', {}), undefined)

  await succeeded(run(api, 'edge update --entrypoint-add web=wg0:80'))
  assert.equal(challengeOf('shop.test', {}), 'tls-alpn-01')
  assert.equal(challengeOf('shop.test', { Challenge: 'http-01' }), 'http-01')
})
