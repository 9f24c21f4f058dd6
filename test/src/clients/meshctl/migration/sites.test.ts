import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test, type TestContext } from 'node:test'
import { prober } from '#wire/site-probe/prober.ts'
import { findDeadSites, SiteCheck } from '#clients/meshctl/migration/site-check.ts'
import { describeSite, sitesOf, type Site } from '#clients/meshctl/migration/sites.ts'
import { describeAnswer, verdictOf } from '#clients/meshctl/migration/verdict.ts'
import type { CliIo } from '#clients/meshctl/session/session.ts'
import type { SiteAnswer } from '#model/diagnosis/site-answer.ts'
import type { HttpRoute, Matcher } from '#model/edge/route-model.ts'
import { edgeReplies } from '#ingress/router/edge-router.ts'

const site = { kind: 'https', host: 'a.test', port: 443, path: '/' } as const
const http = (status: number): SiteAnswer => ({ kind: 'response', status })
const to = (location: string): SiteAnswer => ({ kind: 'response', status: 302, location })

const routeOf = (name: string, ...operands: Matcher[]): HttpRoute => ({
  name,
  matcher: { kind: 'and', operands },
  entryPoints: ['websecure'],
  isTls: true,
  middlewares: [],
  action: { kind: 'ping' },
})

test('lists the hosts, paths and ports to probe, and what cannot be probed', () => {
  const entryPoints = [
    { name: 'web', protocol: 'tcp', port: 80, redirectToHttpsPort: 443 },
    { name: 'websecure', protocol: 'tcp', port: 443 },
  ] as const
  const routes = [
    routeOf('admin', { kind: 'host', name: 'a.test' }, { kind: 'path-prefix', path: '/admin' }),
    routeOf('tenants', { kind: 'host', name: '*.b.test' }),
  ]
  const ports = ['tcp', 'udp'].map((protocol) => ({ port: 53, protocol }))
  const { sites, unchecked } = sitesOf({ entryPoints, http: routes, tcp: [], udp: [] }, ports)
  assert.deepEqual(sites.map(describeSite), ['http://a.test/', 'https://a.test/admin', 'port 53'])
  assert.match(unchecked.join('\n'), /^route tenants: .*\nport 53\/udp: /)
})

for (const [before, after, verdict] of [
  [http(200), http(204), 'ok'],
  [to('https://sso.test/?state=1'), to('https://sso.test/?state=2'), 'ok'],
  [http(502), http(503), 'unknown'],
  [http(502), http(200), 'appeared'],
  [{ kind: 'failed', code: 'ECONNREFUSED' }, http(200), 'appeared'],
  [{ kind: 'no-route' }, http(401), 'appeared'],
  [{ kind: 'no-route' }, http(403), 'ok'],
  [http(200), http(404), 'lost'],
  [http(200), http(403), 'lost'],
  [http(200), to('/install'), 'lost'],
  [http(200), to('https://a.test/'), 'lost'],
  [http(401), http(500), 'lost'],
  [http(404), { kind: 'no-route' }, 'lost'],
  [http(401), http(200), 'opened'],
  [http(401), to('/login'), 'opened'],
  [http(403), http(401), 'opened'],
  [to('https://sso.test/'), to('/login'), 'opened'],
  [to('/oauth2/start'), to('/home'), 'opened'],
  [{ kind: 'needs-certificate' }, http(200), 'opened'],
  [
    { ...http(200), hasValidCertificate: true },
    { ...http(200), hasValidCertificate: false },
    'certificate',
  ],
] as const) {
  test(`${describeAnswer(before)}, and then ${describeAnswer(after)}: ${verdict}`, () => {
    assert.equal(verdictOf(site, before, after), verdict)
  })
}

test('a missing route is a refusal only if the route selects its clients', () => {
  assert.equal(verdictOf(site, { kind: 'no-route' }, http(200)), 'appeared')
  assert.equal(
    verdictOf({ ...site, selectsClients: true }, { kind: 'no-route' }, http(200)),
    'opened',
  )
})

/** A status, or another answer. */
type ScriptedAnswer = number | SiteAnswer

/** Checks a site that gives the `first` answers before a switch and the others after it. The last answer repeats. */
async function check(
  t: TestContext,
  [first, ...later]: [ScriptedAnswer | ScriptedAnswer[], ...ScriptedAnswer[]],
  accept: string[] = [],
  isExpected?: (answer: SiteAnswer) => boolean,
) {
  let answers = [first].flat()
  const ask = async (): Promise<SiteAnswer> => {
    const answer = (answers.length > 1 ? answers.shift() : answers[0]) ?? 0
    return typeof answer === 'number' ? http(answer) : answer
  }
  const run = { out: '', elapsedMs: 0, error: '' }
  const io = {
    out: (text) => void (run.out += text),
    nowMs: () => run.elapsedMs,
    sleep: async (ms) => void (run.elapsedMs += ms),
    watchInterrupt: () => t.signal,
  } as CliIo
  const sites = new SiteCheck(
    io,
    { sites: [site], unchecked: [] },
    { vantage: { ask }, timeoutMs: 60_000, accept },
  )
  await sites.before()
  answers = later
  await sites
    .verify(undefined, undefined, isExpected)
    .then(() => sites.confirm())
    .catch((error: Error) => (run.error = error.message))
  return run
}

test('a lost site fails the move at its deadline, also behind a rate limit', async (t) => {
  const { error, elapsedMs, out } = await check(t, [200, 502, 429])
  assert.match(error, /a.test\/ no longer works/)
  assert.match(out, /https:\/\/a.test\/ +200 +502 +no longer works/)
  assert.equal(elapsedMs, 60_000)
})

const isForbidden = (answer: SiteAnswer) => answer.kind === 'response' && answer.status === 403

test('an expected refusal replaces the answer of a proxy that had no routes yet', async (t) => {
  const { error, out } = await check(t, [200, { kind: 'no-route' }, 403], [], isForbidden)
  assert.equal(error, '')
  assert.match(out, /https:\/\/a.test\/ +200 +403 +not checked/)
})

test('a site that no longer refuses fails the move at the third answer', async (t) => {
  const { error, elapsedMs } = await check(t, [401, 200])
  assert.match(error, /no longer refuses/)
  assert.equal(elapsedMs, 1000)
})

test('a passing difference does not fail the move', async (t) => {
  assert.equal((await check(t, [401, 200, 502, 502, 502, 401])).error, '')
})

test('a site that fails half of the time is lost, unless it did so before', async (t) => {
  const alternating = Array.from({ length: 1000 }, (_, at) => (at % 2 === 0 ? 200 : 502))
  assert.match((await check(t, [200, ...alternating])).error, /no longer works/)
  assert.equal((await check(t, [alternating, ...alternating])).error, '')
})

test('a site that did not work is asked again while its proxy starts', async (t) => {
  const refused = { kind: 'failed', code: 'ECONNREFUSED' } as const
  assert.match(
    (await check(t, [502, refused, { kind: 'no-route' }, 200])).out,
    /502 +200 +did not answer before/,
  )
})

test('a move is no success if no site could be asked', async (t) => {
  const { error } = await check(t, [{ kind: 'unasked' }, { kind: 'unasked' }])
  assert.match(error, /was not seen to work/)
})

test('an accepted difference does not fail the move', async (t) => {
  const { error, out } = await check(t, [200, 502], ['site:a.test'])
  assert.equal(error, '')
  assert.match(out, /no longer works \(accepted\)/)
})

test('a probe names the host to the given address, and ends at its timeout', async () => {
  await using server = createServer(({ url, headers }, res) => {
    if (url === '/') res.writeHead(302, { location: `//${headers.host}` }).end()
    res.statusCode = 404
    if (url === '/edge') res.writeHead(404, Object.fromEntries(edgeReplies.noRoute.fields)).end()
    if (url === '/none') res.end('404 page not found\n')
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.address() as AddressInfo
  const ask = (path: string, timeoutMs?: number) =>
    prober.ask({ ...site, kind: 'http', port, path }, '127.0.0.1', timeoutMs)

  assert.deepEqual(await ask('/'), to(`//a.test:${port}`))
  assert.deepEqual(await ask('/none'), { kind: 'no-route' })
  assert.deepEqual(await ask('/edge'), { kind: 'no-route' })
  assert.deepEqual(await ask('/silent', 50), { kind: 'failed', code: 'ETIMEDOUT' })
  assert.deepEqual(await prober.ask({ kind: 'tcp', port }, '127.0.0.1'), { kind: 'open' })
})

test('a site that answers as before is only counted', async (t) => {
  assert.equal((await check(t, [200, 200])).out, '1 of 1 site answered as before.\n')
  assert.match((await check(t, [404, 200])).out, /404 +200 +ok\n0 of 1 site/)
  assert.match((await check(t, [502, 503])).out, /502 +503 +down before too\n0 of 1 site/)
})

test('a silent or reset site is dead only if its proxy accepts connections', async () => {
  const silent = { kind: 'failed', code: 'ETIMEDOUT' } as const
  const io = { sleep: async (_ms) => undefined } as CliIo
  const reset = { kind: 'failed', code: 'ECONNRESET' } as const
  for (const [atSite, atPort, count] of [
    [silent, { kind: 'open' }, 1],
    [silent, silent, 0],
    [reset, { kind: 'open' }, 1],
    [reset, { kind: 'closed' }, 0],
  ] as const) {
    const ask = async ({ kind }: Site) => (kind === 'tcp' ? atPort : atSite)
    assert.equal((await findDeadSites(io, [site], { ask })).size, count)
  }
})
