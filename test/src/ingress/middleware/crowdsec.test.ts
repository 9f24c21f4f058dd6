import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { request, type IncomingMessage } from 'node:http'
import { connect } from 'node:http2'
import { json } from 'node:stream/consumers'
import { test, type TestContext } from 'node:test'
import type { JsonObject } from '#mesh/base/json.ts'
import type { Middleware } from '#model/edge/middleware.ts'
import { bouncerKey, CrowdSecStandIn } from '#test/support/crowdsec-stand-in.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { TestEdge, type SeenRequest } from '../router/test-edge.ts'
import { stepsOf } from './steps-of.ts'

const edge = await TestEdge.open('127.0.71.47')

/** Routes through a bouncer. The test's client is a proxy, which names the visitor in `X-Visitor`. */
async function open(t: TestContext) {
  const crowdSec = await CrowdSecStandIn.start()
  t.after(() => {
    edge.use([])
    crowdSec[Symbol.dispose]()
  })
  const proxy = {
    forwardedHeadersTrustedIPs: ['127.0.0.0/8'],
    forwardedHeadersCustomName: 'X-Visitor',
  }
  const use = (options: JsonObject, ...later: Middleware[]): void =>
    edge.use([
      ...stepsOf({ plugin: { bouncer: { ...crowdSec.options, ...proxy, ...options } } }),
      ...later,
    ])
  return { crowdSec, use }
}

const statusOf = (visitor: string): Promise<number> =>
  edge.statusOf('/', { headers: { 'x-visitor': visitor } })
const statusesOf = (...visitors: string[]): Promise<number[]> => Promise.all(visitors.map(statusOf))
const untilStatus = (visitor: string, status: number): Promise<void> =>
  eventually(async () => assert.equal(await statusOf(visitor), status))

function countOfBouncer() {
  edge.node.worker.reportCounters()
  const report = edge.node.messages.findLast((message) => message.kind === 'counters')
  return report?.counts.bouncers?.[0] ?? assert.fail('the worker reports no bouncer')
}

const stream = { crowdsecMode: 'stream', updateIntervalSeconds: 1 }
const appSec = { crowdsecMode: 'appsec', crowdsecAppsecEnabled: true }

for (const crowdsecMode of ['stream', 'live', 'none']) {
  test(`the mode ${crowdsecMode} refuses banned addresses and ranges, and a captcha is a ban`, async (t) => {
    const { crowdSec, use } = await open(t)
    crowdSec.decisions = [
      { value: '192.0.2.1' },
      { value: '192.0.2.2', type: 'captcha' },
      { value: '192.0.2.3' },
      { value: '192.0.2.4', scope: 'username' },
      { value: '198.51.100.0/25', origin: 'CAPI' },
      { value: '2001:db8:1::/48', origin: 'lists' },
    ]
    use({ crowdsecMode, clientTrustedIPs: ['192.0.2.3'] })

    const refused = [
      '192.0.2.1',
      '192.0.2.2',
      '198.51.100.127',
      '2001:db8:1:2::3',
      '::ffff:192.0.2.1',
    ]
    assert.deepEqual(new Set(await statusesOf(...refused)), new Set([403]))
    const admitted = ['192.0.2.3', '192.0.2.4', '198.51.100.128', '2001:db8:2::3', 'no address']
    assert.deepEqual(new Set(await statusesOf(...admitted)), new Set([200]))
    assert.equal(await statusOf('192.0.2.3, 192.0.2.1, 127.0.0.5'), 403)
    assert.equal(countOfBouncer().banned, refused.length + 1)
  })
}

test("a header of a peer that is not the bouncer's proxy names no client", async (t) => {
  const { crowdSec, use } = await open(t)
  crowdSec.decisions = [{ value: '127.0.0.0/8' }]
  use({ forwardedHeadersTrustedIPs: ['10.0.0.0/8'], clientTrustedIPs: ['192.0.2.3'] })
  assert.equal(await statusOf('192.0.2.3'), 403)
})

for (const crowdsecMode of ['stream', 'none']) {
  test(`in the mode ${crowdsecMode}, a ban of the address in the named header counts from any peer`, async (t) => {
    const { crowdSec, use } = await open(t)
    crowdSec.decisions = [{ value: '192.0.2.66' }]
    for (const clientTrustedIPs of [[], ['127.0.0.0/8']]) {
      use({ crowdsecMode, forwardedHeadersTrustedIPs: [], clientTrustedIPs })
      assert.deepEqual(await statusesOf('192.0.2.66', '192.0.2.1'), [403, 200])
    }
  })
}

test('a refusal has the configured status and field, and other types may be ignored', async (t) => {
  const { crowdSec, use } = await open(t)
  crowdSec.decisions = [{ value: '192.0.2.1' }, { value: '192.0.2.2', type: 'throttle' }]
  use({
    remediationStatusCode: 429,
    remediationHeadersCustomName: 'X-Why',
    remediationFallback: 'ignore',
  })
  const { status, headers } = await edge.send('/', { headers: { 'x-visitor': '192.0.2.1' } })
  assert.deepEqual([status, headers['x-why'], await statusOf('192.0.2.2')], [429, 'ban', 200])
})

test('stream holds requests until its first list, follows changes, and asks about no client', async (t) => {
  const { crowdSec, use } = await open(t)
  const gate = Promise.withResolvers<void>()
  crowdSec.gate = gate.promise
  crowdSec.decisions = Array.from({ length: 20_000 }, (_, at) => ({
    value: `10.1.${at >> 8}.${at & 255}`,
    origin: 'CAPI',
  }))
  use(stream)
  const early = statusesOf('10.1.78.31', '10.1.78.32')
  await waitFor('both parts are asked for', () => crowdSec.queries.length === 2)
  gate.resolve()
  assert.deepEqual(await early, [403, 200])

  crowdSec.decisions = [{ value: '192.0.2.1', origin: 'cscli' }]
  await untilStatus('192.0.2.1', 403)
  crowdSec.decisions = []
  await untilStatus('192.0.2.1', 200)
  assert.deepEqual(countOfBouncer().list, { size: 20_000, failure: null, isClosed: false })
  assert.equal(crowdSec.queries.filter((query) => !query.has('origins')).length, 1)
})

test('parsing a long list is no load for which the pool would add workers', async (t) => {
  const { crowdSec, use } = await open(t)
  crowdSec.decisions = Array.from({ length: 20_000 }, (_, at) => ({
    value: `10.0.${at >> 8}.${at & 255}`,
    origin: 'CAPI',
  }))
  const beforeMs = edge.node.worker.unsharedCpuMs
  use(stream)

  await untilStatus('10.0.78.31', 403)
  assert.ok(edge.node.worker.unsharedCpuMs > beforeMs)
})

test('stream refuses everyone while its updates fail, and says why', async (t) => {
  const { crowdSec, use } = await open(t)
  use(stream)
  assert.equal(await statusOf('192.0.2.9'), 200)
  crowdSec.fault = [200, '[{"value":"192.0.2.1"']
  await untilStatus('192.0.2.9', 403)
  const failure = 'the answer is no list of decisions'
  assert.deepEqual(countOfBouncer().list, { size: 0, failure, isClosed: true })
  crowdSec.fault = null
  await untilStatus('192.0.2.9', 200)
})

test('with updateMaxFailure -1, the last list holds until its bans expire, also for changed options', async (t) => {
  const { crowdSec, use } = await open(t)
  crowdSec.decisions = [{ value: '192.0.2.1' }, { value: '192.0.2.2', duration: '2s' }]
  use({ ...stream, updateMaxFailure: -1 })
  assert.deepEqual(await statusesOf('192.0.2.1', '192.0.2.2'), [403, 403])

  crowdSec.fault = [500, '']
  use({ ...stream, updateMaxFailure: -1, httpTimeoutSeconds: 5 })
  await untilStatus('192.0.2.2', 200)
  await eventually(() => assert.equal(countOfBouncer().list?.failure, 'it answers 500'))
  assert.deepEqual(await statusesOf('192.0.2.1', '192.0.2.9'), [403, 200])
})

test('live keeps answers, but no failure, and reports a wrong key without showing it', async (t) => {
  const { crowdSec, use } = await open(t)
  use({})
  assert.deepEqual([await statusOf('192.0.2.9'), await statusOf('192.0.2.9')], [200, 200])
  assert.equal(crowdSec.queries.length, 1)

  crowdSec.fault = [500, '']
  assert.equal(await statusOf('192.0.2.8'), 403)
  crowdSec.fault = null
  assert.deepEqual([await statusOf('192.0.2.8'), countOfBouncer().failure], [200, null])

  use({ crowdsecLapiKey: `${bouncerKey}-old` })
  assert.equal(await statusOf('192.0.2.9'), 403)
  use({ crowdsecLapiKey: `${bouncerKey}-old`, updateMaxFailure: -1 })
  assert.equal(await statusOf('192.0.2.9'), 200)
  assert.equal(countOfBouncer().failure, 'it refuses the key with 403')
  assert.ok(!JSON.stringify(edge.node.messages).includes(bouncerKey))
})

test("AppSec gets the request's head, and the task gets nothing of the protocol", async (t) => {
  const { crowdSec, use } = await open(t)
  use(appSec)
  const headers = {
    'x-visitor': '192.0.2.9',
    'user-agent': 'browser',
    cookie: 'a=1',
    'x-crowdsec-appsec-ip': '192.0.2.200',
  }
  const seen = await edge.seen('/a?b=c', { method: 'DELETE', headers })
  assert.ok(!JSON.stringify(seen).includes(bouncerKey))
  assert.partialDeepStrictEqual(crowdSec.inspections[0], {
    method: 'GET',
    headers: {
      cookie: 'a=1',
      'x-crowdsec-appsec-ip': '192.0.2.9',
      'x-crowdsec-appsec-verb': 'DELETE',
      'x-crowdsec-appsec-host': 'a.test',
      'x-crowdsec-appsec-uri': '/a?b=c',
      'x-crowdsec-appsec-user-agent': 'browser',
      'x-crowdsec-appsec-http-version': '11',
    },
  })

  assert.equal(await edge.statusOf('/?forbidden'), 403)
  assert.equal(await edge.statusOf('/', { method: 'POST', body: 'a forbidden word' }), 403)
  assert.equal((await edge.seen('/', { method: 'POST', body: 'next' })).body, 'next')
  assert.deepEqual([countOfBouncer().blocked, crowdSec.queries.length], [2, 0])
})

const [buffering] = stepsOf({ buffering: { maxRequestBodyBytes: 9_000_000 } })
for (const [framing, headers] of Object.entries({
  'a length': {},
  chunks: { 'transfer-encoding': 'chunked' },
})) {
  test(`AppSec gets a body with ${framing} up to its limit, and the task gets all of it`, async (t) => {
    const { crowdSec, use } = await open(t)
    const large = randomBytes(1_500_000).toString('hex')
    for (const later of [[], [buffering!]]) {
      for (const [body, limit] of [
        ['small', 10],
        [large, 10],
        [large, 2_000_000],
        [large, 4_000_000],
      ] as const) {
        use({ ...appSec, crowdsecAppsecBodyLimit: limit }, ...later)
        const seen = await edge.seen('/', { method: 'POST', headers, body })
        const inspected = crowdSec.inspections.pop()
        assert.ok(seen.body === body, `the task's body, with the limit ${limit}`)
        assert.ok(String(inspected?.body) === body.slice(0, limit), `AppSec's, with ${limit}`)
      }
    }
  })
}

/** Begins an upload of four bytes, and waits for 100 Continue. */
async function beginUpload() {
  const headers = { host: 'a.test', expect: '100-continue', 'content-length': 4 }
  const outgoing = request({ host: edge.node.address, port: edge.port, method: 'PUT', headers })
  await once(outgoing, 'continue')
  return outgoing
}

test('a client that expects 100 Continue gets it once, and one that leaves harms no other', async (t) => {
  const { crowdSec, use } = await open(t)
  use(appSec)
  const leaving = await beginUpload()
  leaving.on('error', () => {}).write('le', () => leaving.destroy())

  const [response] = (await once((await beginUpload()).end('stay'), 'response')) as [
    IncomingMessage,
  ]
  assert.equal(((await json(response)) as SeenRequest).body, 'stay')
  assert.deepEqual(
    crowdSec.inspections.map(({ body }) => String(body)),
    ['stay'],
  )
})

test('AppSec gets the bodies of HTTP/2, and a gRPC call passes only if that is allowed', async (t) => {
  const { crowdSec, use } = await open(t)
  const session = connect(`http://${edge.node.address}:${edge.port}`)
  t.after(() => session.destroy())
  const post = async (type: string, body: string): Promise<string | number> => {
    const call = session.request({
      ':method': 'POST',
      ':authority': 'a.test',
      'content-type': type,
    })
    const [{ ':status': status }] = await once(call.end(body), 'response')
    return status === 200 ? ((await json(call)) as SeenRequest).body : status
  }

  use({ ...appSec, crowdsecAppsecBodyLimit: 100_000 })
  const large = randomBytes(200_000).toString('hex')
  assert.ok((await post('text/plain', large)) === large)
  assert.equal(crowdSec.inspections[0]?.headers['x-crowdsec-appsec-http-version'], '20')
  assert.deepEqual(
    [await post('text/plain', 'forbidden'), await post('application/grpc', 'a')],
    [403, 403],
  )
  use({ ...appSec, crowdsecAppsecUnreadableBodyBlock: false })
  assert.equal(await post('application/grpc', 'a'), 'a')
})

test('each failure of AppSec refuses the request, unless its own option is off', async (t) => {
  const { crowdSec, use } = await open(t)
  const statusWith = (options: JsonObject): Promise<number> => {
    use({ ...appSec, crowdsecAppsecTimeoutMilliseconds: 200, ...options })
    return edge.statusOf('/', { method: 'POST', body: 'a' })
  }
  const statuses = async (): Promise<number[]> => [
    await statusWith({}),
    await statusWith({ crowdsecAppsecFailureBlock: false }),
    await statusWith({ crowdsecAppsecUnreachableBlock: false }),
  ]

  crowdSec.gate = new Promise(() => {})
  assert.deepEqual(await statuses(), [403, 403, 200])
  assert.equal(countOfBouncer().failure, 'no response within 200 ms')

  crowdSec.gate = Promise.resolve()
  const patient = { ...appSec, crowdsecAppsecFailureBlock: false, remediationFallback: 'ignore' }
  for (const [fault, options, status] of [
    [[500, ''], appSec, 403],
    [[500, ''], patient, 200],
    [[503, ''], patient, 403],
    [[403, 'no JSON'], patient, 403],
    [[403, '{"action":"challenge","http_status":200}'], patient, 403],
    [[403, '{"action":"captcha","http_status":401}'], appSec, 401],
  ] as const) {
    crowdSec.fault = fault
    use(options)
    assert.equal(await edge.statusOf('/'), status, fault.join())
  }
})

test('AppSec does not get excluded locations, unless the path may mean another', async (t) => {
  const { use } = await open(t)
  use({ ...appSec, crowdsecAppsecExcludedLocations: ['/dav', 'a.test/up/', 'b.test'] })
  const expected = {
    '/dav': 200,
    '/dav/a': 200,
    '/up/a': 200,
    '/davx': 403,
    '/dav/..;/a': 403,
    '/': 403,
  }
  for (const [path, status] of Object.entries(expected)) {
    assert.equal(await edge.statusOf(`${path}?forbidden`), status, path)
  }
})

test('a challenge of AppSec is reported', async (t) => {
  const { crowdSec, use } = await open(t)
  use(appSec)
  assert.deepEqual([await statusOf('192.0.2.9'), countOfBouncer().challengedAtMs], [200, undefined])
  crowdSec.fault = [403, '{"action":"challenge"}']
  assert.equal(await statusOf('192.0.2.9'), 403)
  assert.equal(countOfBouncer().challengedAtMs, countOfBouncer().askedAtMs)
})
