import assert from 'node:assert/strict'
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { redirectToHttps } from '#model/edge/middleware.ts'
import {
  addressOf,
  admittedBy,
  applyFile,
  clients,
  dynamicFile,
  getOnce,
  modes,
  openHttp2,
  otherRoot,
  root,
  routerOf,
  startEdge,
  TlsClient,
} from './client-certificate-cases.ts'
import type { EntryFixture } from './entry-fixture.ts'
import { hostRoute } from './entry-table.ts'

const strict = { clientAuth: { caFiles: [root.pem] } }

for (const maxVersion of ['TLSv1.2', 'TLSv1.3'] as const) {
  test(`${maxVersion}: each clientAuthType admits the clients that Traefik admits`, async (t) => {
    const proxy = addressOf(await startEdge(t))
    for (const [mode, [, admitted]] of Object.entries(modes)) {
      assert.deepEqual(await admittedBy(proxy, `${mode}.test`, { maxVersion }), admitted, mode)
    }
    const { status } = await getOnce(proxy, 'modern.test', { maxVersion })
    assert.equal(status, maxVersion === 'TLSv1.3' ? 200 : 0)
  })

  test(`${maxVersion}: no session takes the place of a certificate`, async (t) => {
    const proxy = addressOf(await startEdge(t))
    for (const name of ['open.test', 'request.test', 'optional.test', 'strict.test']) {
      using first = new TlsClient(proxy, name, { ...clients.bob, maxVersion })
      let session: Buffer | undefined
      first.socket.on('session', (one: Buffer) => (session = one))
      assert.equal((await first.get(name)).status, 200)
      if (name === 'open.test') {
        using again = new TlsClient(proxy, name, { session, maxVersion })
        assert.equal((await again.get('strict.test')).status, 421)
        assert.ok(again.socket.isSessionReused())
      }
      assert.equal((await getOnce(proxy, 'strict.test', { session, maxVersion })).status, 0, name)
    }
  })
}

test('a connection that began with another name, or with none, gets 421', async (t) => {
  const proxy = addressOf(await startEdge(t))
  for (const name of [
    'open.test',
    'unknown.test',
    '',
    'request.test',
    'any.test',
    'implied.test',
  ]) {
    using client = new TlsClient(proxy, name, clients.foreign)
    for (const host of ['strict.test', 'STRICT.test.:443', 'modern.test']) {
      assert.equal((await client.get(host)).status, 421, `${name} ${host}`)
    }
    assert.equal((await client.get('strict.test', 'https://strict.test/')).status, 421)
  }
  const { statusOf } = openHttp2(t, proxy, 'open.test')
  const statuses = []
  for (const name of ['open', 'strict', 'optional', 'never', 'strict', 'open']) {
    statuses.push(await statusOf(`${name}.test`))
  }
  assert.deepEqual(statuses, [200, 421, 421, 200, 421, 200])
  assert.equal((await getOnce(proxy, 'strict.test', clients.bob, 'open.test')).status, 421)
})

test('a name that a TCP route takes gets 421 on the connection of another name', async (t) => {
  const tcp = {
    passed: { rule: 'HostSNI(`passed.test`)', service: 'raw', tls: { passthrough: true } },
    ended: { rule: 'HostSNI(`ended.test`)', service: 'raw', tls: { options: 'strict' } },
  }
  const file = dynamicFile({ tcp, routers: { rest: routerOf('PathPrefix(`/`)') } })
  const proxy = addressOf(await startEdge(t, file))
  const { statusOf } = openHttp2(t, proxy, 'open.test')
  const hosts = ['passed.test', 'ended.test', 'other.test']
  assert.deepEqual(await Promise.all(hosts.map((host) => statusOf(host))), [421, 421, 200])
  assert.deepEqual(await admittedBy(proxy, 'ended.test', {}), ['bob', 'ann'])
})

test('options apply to the whole host, also by a wildcard or a pattern', async (t) => {
  const routers = {
    admin: routerOf('Host(`site.test`) && PathPrefix(`/admin`)', 'strict'),
    site: routerOf('Host(`site.test`)'),
    wildcard: routerOf('Host(`*.w.test`)', 'strict'),
    exempt: routerOf('Host(`free.w.test`)'),
    pattern: routerOf('HostRegexp(`^p[0-9]\\.test$`)', 'strict'),
    anyHost: { ...routerOf('PathPrefix(`/metrics`)', 'strict'), priority: 1000 },
  }
  const proxy = addressOf(await startEdge(t, dynamicFile({ routers })))
  for (const host of ['site.test', 'a.w.test', 'p1.test']) {
    assert.deepEqual(await admittedBy(proxy, host, {}), ['bob', 'ann'], host)
    assert.equal((await getOnce(proxy, 'open.test', {}, host)).status, 421)
  }
  assert.equal((await getOnce(proxy, 'free.w.test')).status, 200)
  using open = new TlsClient(proxy, 'open.test')
  assert.equal((await open.get('open.test', '/metrics')).status, 403)
  using nameless = new TlsClient(proxy, '', clients.bob)
  assert.equal((await nameless.get('192.0.2.1', '/metrics')).status, 200)
})

test('the default options apply to every name without others', async (t) => {
  const proxy = addressOf(await startEdge(t, dynamicFile({ options: { default: strict } })))
  for (const name of ['open.test', 'unknown.test', '']) {
    assert.equal((await getOnce(proxy, name, {}, 'open.test')).status, 0, name)
  }
  assert.equal((await getOnce(proxy, '', clients.bob, 'open.test')).status, 200)
  assert.equal((await getOnce(proxy, 'never.test')).status, 200)
  assert.equal((await getOnce(proxy, 'never.test', {}, 'open.test')).status, 421)
})

test('an open connection ends with 421 once its host has other options', async (t) => {
  const edge = await startEdge(t)
  const proxy = addressOf(edge)
  using http1 = new TlsClient(proxy, 'strict.test', clients.bob)
  const http2 = openHttp2(t, proxy, 'open.test')
  assert.equal((await http1.get('strict.test')).status, 200)
  assert.equal(await http2.statusOf('open.test'), 200)
  await applyFile(edge, dynamicFile({ routers: { added: routerOf('Host(`added.test`)') } }))
  assert.equal((await http1.get('strict.test')).status, 200)
  const options = { default: strict, strict: { clientAuth: { caFiles: [otherRoot.pem] } } }
  await applyFile(edge, dynamicFile({ options }))
  const ended = Promise.all([once(http1.socket, 'close'), once(http2.session, 'goaway')])
  assert.equal((await http1.get('strict.test')).status, 421)
  assert.equal(await http2.statusOf('open.test'), 421)
  await ended
  assert.deepEqual(await admittedBy(proxy, 'strict.test', {}), ['foreign'])
})

test('options that are missing, or whose CA is missing or damaged, admit no client', async (t) => {
  const damaged = '-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n'
  const options = {
    strict: { clientAuth: { clientAuthType: 'RequireAndVerifyClientCert' } },
    team: { clientAuth: { caFiles: [damaged] } },
    default: { clientAuth: { caFiles: ['/certs/ca.pem'] } },
  }
  const edge = await startEdge(t, dynamicFile({ options }))
  for (const host of ['strict.test', 'team.test', 'open.test']) {
    assert.deepEqual(await admittedBy(addressOf(edge), host, {}), [], host)
  }
  const http = [{ ...hostRoute('a.test', 'app'), tlsOptions: 'gone' }]
  await edge.route({ http, tasks: {} })
  assert.deepEqual(await admittedBy(addressOf(edge), 'a.test', {}), [])
  assert.equal((await getOnce(addressOf(edge), 'b.test', {}, 'a.test')).status, 421)
})

test("passtlsclientcert sends the chain and its summary, and never a client's own fields", async (t) => {
  const proxy = addressOf(await startEdge(t))
  const forged = { 'X-Forwarded-Tls-Client-Cert': 'x', 'X-Forwarded-Tls-Client-Cert-Info': 'x' }
  using anonymous = new TlsClient(proxy, 'optional.test')
  assert.equal((await anonymous.get('optional.test', '/', forged)).body, '{}')
  using client = new TlsClient(proxy, 'optional.test', clients.ann)
  const { body } = await client.get('optional.test', '/', forged)
  const { pem, info } = JSON.parse(body) as { pem: string; info: string }
  const chain = pem.split(',').map((one) => new X509Certificate(Buffer.from(one, 'base64')))
  assert.equal(chain.map(String).join(''), String(clients.ann.cert).replaceAll('\r', ''))
  assert.equal(
    new URLSearchParams(`info=${info}`).get('info')?.replaceAll(/NA="\d+"/g, 'NA'),
    'Subject="DC=org,DC=ex,C=FR,ST=S,L=Zürich,O=O1,O=O2,OU=U,SN=5,CN=ann (*~)";Issuer="CN=Team";' +
      'SerialNumber="18446744073709551616";NB="1577836800";NA;SAN="x.test,a@b.test,10.0.0.1,fd00::a,spiffe://a/b,c",' +
      'Subject="CN=Team";Issuer="DC=org,C=DE,O=Org, Inc,SN=77,CN=Root";SerialNumber="18446744073709551616";NB="1577836800";NA',
  )
})

const clientAuth = { isRequired: true, isVerified: true, caPem: root.pem }
const tlsOptions = [{ name: 'strict', isTls13Only: false, clientAuth }]
const trusting = { trust: ['127.0.0.0/8'] }

/** Starts a task that responds with the head of the request. */
const echoTask = (edge: EntryFixture): Promise<string> =>
  edge.tasks.serve((socket) =>
    socket.once('data', (head) => socket.end(`HTTP/1.0 200 OK\r\n\r\n${String(head)}`)),
  )

test('a certificate that a host requires on one entry point holds on another, also without TLS', async (t) => {
  const edge = await startEdge(t)
  const anyHost = { kind: 'host', name: '*' } as const
  const http = [
    { ...hostRoute('a.test', 'app'), name: 'own', entryPoints: ['other'], tlsOptions: 'strict' },
    hostRoute('a.test', 'app'),
    hostRoute('b.test', 'app'),
    { ...hostRoute('rest', 'app', false), matcher: anyHost, middlewares: [redirectToHttps(443)] },
  ]
  await edge.route({ http, tlsOptions, tasks: { app: await echoTask(edge) }, options: trusting })
  assert.deepEqual(await admittedBy(addressOf(edge), 'a.test', {}), ['bob', 'ann'])
  assert.equal((await getOnce(addressOf(edge), 'b.test')).status, 200)
  const statusOf = async (host: string, proto: string): Promise<string> => {
    const socket = edge.plain()
    socket.write(`GET / HTTP/1.0\r\nHost: ${host}\r\nX-Forwarded-Proto: ${proto}\r\n\r\n`)
    return (await text(socket)).slice(9, 12)
  }
  assert.equal(await statusOf('b.test', 'https'), '200')
  for (const host of ['a.test', 'A.test.:443']) assert.equal(await statusOf(host, 'https'), '403')
  assert.match(await statusOf('a.test', 'http'), /^30/)
})

test('no spelling of the certificate fields reaches a task, except from a proxy that states them', async (t) => {
  const edge = await startEdge(t)
  const parts = { hasPem: true, subject: [], issuer: [], details: [] }
  const http = [
    hostRoute('a.test', 'app'),
    {
      ...hostRoute('b.test', 'app'),
      middlewares: [{ kind: 'client-certificate', ...parts } as const],
    },
  ]
  const name = 'X-Forwarded-Tls-Client-Cert-Info'
  const imitations = ['_', '.', '~'].flatMap((mark) => [
    name.replaceAll('-', mark),
    name.replace('-Info', `${mark}Info`),
    `X-Forwarded-Tls${mark}Client-Cert`,
  ])
  const fields = Object.fromEntries([name, ...imitations, 'A.b'].map((one) => [one, 'claimed']))
  const seenAt = async (host: string): Promise<string[]> => {
    using client = new TlsClient(addressOf(edge), host)
    return (await client.get(host, '/', fields)).body.match(/\S+(?=: claimed)/g) ?? []
  }
  const tasks = { app: await echoTask(edge) }
  await edge.route({ http, tasks })
  assert.deepEqual(await seenAt('a.test'), ['A.b'])
  await edge.route({ http, tasks, options: trusting })
  assert.deepEqual([await seenAt('a.test'), await seenAt('b.test')], [[name, 'A.b'], ['A.b']])
})
