// Which part of a route's requests another route takes.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RivalIndex } from '#model/access/rival-index.ts'
import { coverageOf, takenBy } from '#model/access/route-coverage.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import { compileLabels } from '../edge/compile-labels.ts'
import { htpasswd, type ServiceLabels } from '../edge/label-cases.ts'

const hostA = 'Host(`a.test`)'
const guarded = (rule = hostA) => ({
  'r.old.rule': rule,
  'r.old.middlewares': 'auth',
  'm.auth.basicauth.users': htpasswd,
})
const rival = (rule = hostA) => ({ 'r.new.rule': rule, 'r.new.priority': '900' })
const EntryPoints = [
  ...defaultEdgeSettings.EntryPoints,
  { Name: 'db', Protocol: 'tcp', Port: 5432 },
] as const

/** Returns what the router `new` takes from the router `old`, provided that the index finds it. */
function takenIn(services: ServiceLabels, settings: Partial<EdgeSettings> = {}): string {
  const { routers } = compileLabels(services, { EntryPoints, ...settings })
  const routes = routers.flatMap((linked) => coverageOf(linked) ?? [])
  const route = routes.find(({ linked }) => linked.name === 'old') ?? assert.fail()
  const found = new RivalIndex(routes).rivalsOf(route).find(({ linked }) => linked.name === 'new')
  return found === undefined ? 'none' : takenBy(found, route)
}

const admin = `${hostA} && PathPrefix(\`/admin\`)`
const rulePairs = [
  [hostA, 'Host(`A.test.`)', 'all'],
  [hostA, `${hostA} && PathPrefix(\`/\`)`, 'all'],
  [hostA, `Host(\`b.test\`) || ${hostA}`, 'all'],
  [hostA, 'Host(`*.test`)', 'all'],
  [hostA, 'HostRegexp(`{host:.+}`)', 'all'],
  [hostA, 'HostRegexp(`^a\\.`) && PathRegexp(`^/.*`)', 'all'],
  [hostA, 'PathPrefix(`/`)', 'all'],
  [hostA, '!Host(`b.test`) && ClientIP(`0.0.0.0/0`)', 'all'],
  [`${hostA} || Host(\`www.a.test\`)`, hostA, 'all'],
  [admin, hostA, 'all'],
  [admin, `${hostA} && PathPrefix(\`/ad\`)`, 'all'],
  [`${hostA} && Method(\`POST\`)`, `Method(\`POST\`) && ${hostA}`, 'all'],
  ['Host(`*.a.test`)', 'HostRegexp(`^.+\\.a\\.test$`)', 'all'],
  ['HostRegexp(`^a`)', 'HostRegexp(`^a`)', 'all'],
  [hostA, `${hostA} && PathPrefix(\`/oauth2/\`)`, 'some'],
  [hostA, 'PathPrefix(`/oauth2/`)', 'some'],
  [hostA, `${hostA} && Method(\`OPTIONS\`)`, 'some'],
  [admin, `${hostA} && Path(\`/admin/health\`)`, 'some'],
  ['Host(`*.a.test`)', 'Host(`x.a.test`)', 'some'],
  [hostA, 'Host(`b.test`)', 'none'],
  [hostA, 'HostRegexp(`^b`)', 'none'],
  [admin, `${hostA} && PathPrefix(\`/api\`)`, 'none'],
  [admin, `${hostA} && PathRegexp(\`^/static/.+\`)`, 'none'],
  [admin, `${hostA} && !PathPrefix(\`/admin\`)`, 'none'],
  [`${hostA} && !PathPrefix(\`/api\`)`, `${hostA} && PathPrefix(\`/api\`)`, 'none'],
  ['PathPrefix(`/`)', hostA, 'some'],
] as const

for (const [lower, higher, fate] of rulePairs) {
  test(`${higher} takes ${fate} of the requests of ${lower}`, () => {
    assert.equal(takenIn({ old: guarded(lower), new: rival(higher) }), fate)
  })
}

test('finds the rivals among many routes of one host', () => {
  const others = Array.from({ length: 20 }, (_, at) => [
    `s${at}`,
    { [`r.s${at}.rule`]: `${hostA} && PathPrefix(\`/s${at}/\`)` },
  ])
  const fate = (path: string): string =>
    takenIn({
      ...(Object.fromEntries(others) as ServiceLabels),
      old: guarded(admin),
      new: rival(`${hostA} && PathPrefix(\`${path}\`)`),
    })
  const fates = ['/a', '/admin', '/admin/x', '/b'].map(fate)
  assert.deepEqual(fates, ['all', 'all', 'some', 'none'])
})

test('only the same entry point and TLS count', () => {
  const secure = { ...guarded(), 'r.old.tls': 'true' }
  const onHttps = { ...rival(), 'r.new.tls': 'true', 'r.new.entrypoints': 'websecure' }
  assert.equal(takenIn({ old: secure, new: rival() }), 'none')
  assert.equal(takenIn({ old: secure, new: onHttps }), 'all')
  const inheriting = { ...guarded(), 'r.old.entrypoints': 'websecure' }
  assert.equal(
    takenIn(
      { old: inheriting, new: onHttps },
      { EntryPointDefaults: { websecure: { Tls: true } } },
    ),
    'all',
  )
})

const tcp = (name: string, options: Record<string, string>): Record<string, string> => ({
  [`traefik.tcp.services.${name}.loadbalancer.server.port`]: '5432',
  ...Object.fromEntries(
    Object.entries(options).map(([key, value]) => [`traefik.tcp.routers.${name}.${key}`, value]),
  ),
})
const anyName = { rule: 'HostSNI(`*`)' }
const named = { rule: 'HostSNI(`a.test`)', 'tls.passthrough': 'true' }
const guardedTcp = (options: Record<string, string>) => ({
  ...tcp('old', { ...options, middlewares: 'office' }),
  'traefik.tcp.middlewares.office.ipallowlist.sourcerange': '192.0.2.0/24',
})

test('a plain TCP router gets the HTTP ports only by naming them', () => {
  const services = { old: { 'r.old.rule': hostA }, new: tcp('new', anyName) }
  assert.deepEqual(compileLabels(services).routes.tcp, [])
  assert.deepEqual(compileLabels(services, { EntryPoints }).routes.tcp[0]?.entryPoints, ['db'])
  const onWeb = tcp('new', { ...anyName, entrypoints: 'web' })
  assert.equal(takenIn({ old: guarded(), new: onWeb }), 'all')
})

const https = (rule: string) => ({ 'r.new.rule': rule, 'r.new.tls': 'true' })
const guardedHttps = (rule: string) => ({ ...guarded(rule), 'r.old.tls': 'true' })

test('TCP and HTTPS routers take connections from each other', () => {
  const onDb = { ...anyName, entrypoints: 'db' }
  assert.equal(
    takenIn({ old: guardedTcp(onDb), new: tcp('new', { ...onDb, priority: '900' }) }),
    'all',
  )
  assert.equal(
    takenIn({ old: guardedTcp(named), new: tcp('new', { ...named, priority: '900' }) }),
    'all',
  )
  assert.equal(takenIn({ old: guardedTcp(named), new: https(admin) }), 'all')
  assert.equal(takenIn({ old: guardedTcp(named), new: https('Host(`*.test`)') }), 'none')
  const wildcard = tcp('new', { ...named, rule: 'HostSNIRegexp(`test$`)' })
  assert.equal(takenIn({ old: guardedHttps('Host(`*.a.test`)'), new: wildcard }), 'all')
  const last = tcp('new', { ...anyName, tls: 'true', priority: '900' })
  assert.equal(takenIn({ old: guardedTcp(named), new: last }), 'none')
  assert.equal(takenIn({ old: guardedHttps(hostA), new: last }), 'none')
})
