import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { JsonObject } from '#mesh/base/json.ts'
import { readDynamicFile } from '#model/edge/read/traefik/dynamic-file.ts'
import { compileLabels, problemsOf } from './compile-labels.ts'
import type { ServiceLabels } from './label-cases.ts'

const caOf = (name: string) => ({ clientAuth: { caFiles: [`-----BEGIN CERTIFICATE-----${name}`] } })
const any = { clientAuth: { clientAuthType: 'RequireAnyClientCert' } }
const open = { clientAuth: { clientAuthType: 'NoClientCert' } }
const Dynamic = { tls: { options: { one: caOf('one'), two: caOf('two'), any, open } } }
const router = (
  name: string,
  path: string,
  options?: string,
  host = 'a.test',
): Record<string, string> => ({
  [`r.${name}.rule`]: `Host(\`${host}\`) && PathPrefix(\`${path}\`)`,
  [`r.${name}.tls`]: 'true',
  ...(options && { [`r.${name}.tls.options`]: `${options}@file` }),
})
const statesOf = (services: ServiceLabels): string[] =>
  compileLabels(services, { Dynamic }).routers.map(({ name, target }) => `${name} ${target.kind}`)

const errorOf = (one: JsonObject) => readDynamicFile({ tls: { options: { one } } }).errors.join()

test('refuses TLS options that could admit more clients than they were meant to', () => {
  assert.match(errorOf({ clientAuht: caOf('a').clientAuth }), /clientAuht.caFiles is unknown/)
  assert.match(errorOf({ clientAuth: { caFile: 'x' } }), /caFile is unknown/)
  assert.match(errorOf({ clientAuth: { clientAuthType: 'Require' } }), /must be noclientcert or/)
  assert.match(
    errorOf({ clientAuth: { clientAuthType: 'VerifyClientCertIfGiven' } }),
    /is required/,
  )
  assert.match(errorOf(caOf('-----BEGIN PRIVATE KEY-----')), /holds a private key/)
  const strict = readDynamicFile({ tls: { options: { one: { sniStrict: true } } } })
  assert.deepEqual([strict.warnings, strict.tlsOptions.get('one')?.isSniStrict], [[], true])
})

test('warns of a minVersion that has no effect', () => {
  const { warnings } = readDynamicFile({
    tls: { options: { old: { minVersion: 'VersionTLS10' } } },
  })
  assert.match(warnings.join(), /minversion is ignored/)
})

test('missing options close the routers of their host', () => {
  const a = { ...router('admin', '/admin', 'gone'), ...router('site', '/site') }
  assert.deepEqual(statesOf({ a, b: router('blog', '/blog') }), [
    'admin respond',
    'site respond',
    'blog respond',
  ])
})

test('the router with the higher priority chooses the CAs of a host', () => {
  const services = {
    a: router('a', '/a', 'one'),
    b: router('b', '/longer', 'two'),
  }
  assert.deepEqual(statesOf(services), ['a respond', 'b forward'])
  const { http } = compileLabels(services, { Dynamic }).routes
  assert.deepEqual(
    http.map(({ tlsOptions }) => tlsOptions),
    ['two', undefined],
  )
})

test('warns of a router that needs a certificate because of another, and of one without TLS', () => {
  const a = {
    ...router('admin', '/admin', 'one'),
    ...router('site', '/'),
    'r.plain.rule': 'Host(`a.test`)',
  }
  const problems = problemsOf(compileLabels({ a }, { Dynamic }))
  assert.match(problems, /need a certificate too, because router admin/)
  assert.match(problems, /requests have no TLS and get 403/)
})

test('a verified certificate guards the tasks of all routes on its host', () => {
  const x = { ...router('x', '/', 'one', 'x.test'), 'r.x.service': 'a' }
  const borrowerOf = (services: ServiceLabels) => statesOf({ ...services, x }).at(-1)
  assert.equal(borrowerOf({ a: router('a', '/', 'one') }), 'x respond')
  assert.equal(borrowerOf({ a: router('a', '/'), b: router('b', '/b', 'one') }), 'x respond')
  assert.equal(borrowerOf({ a: router('a', '/', 'any') }), 'x forward')
})

function isSiteGuarded(rule: string): boolean | undefined {
  const a = { ...router('admin', '/admin', 'one'), ...router('site', '/'), 'r.site.rule': rule }
  return compileLabels({ a }, { Dynamic }).routers.find(({ name }) => name === 'site')?.isGuarded
}

test("a router is guarded by other routers' certificates only if each of its hosts needs one", () => {
  assert.equal(isSiteGuarded('Host(`a.test`)'), true)
  assert.equal(isSiteGuarded('Host(`a.test`) || Host(`open.test`)'), false)
  assert.equal(isSiteGuarded('Host(`open.test`) || Host(`a.test`)'), false)
})

const conflictsOf = (more: Record<string, string>): string[] =>
  compileLabels({ a: { ...router('a', '/', 'one'), ...more } }, { Dynamic }).routers.flatMap(
    ({ conflict }) => conflict ?? [],
  )

test('reports a name that a router takes out of a protected wildcard or pattern', () => {
  for (const rule of ['Host(`*.test`)', 'HostRegexp(`^[a-z][.]test$`)']) {
    const more = (options?: string) => ({ 'r.a.rule': rule, ...router('b', '/b', options) })
    assert.match(
      conflictsOf(more()).join(),
      /a.test needs no client certificate, although router a/,
    )
    assert.deepEqual(conflictsOf(more('open')), [])
  }
})

test('under default options, the part of a router without TLS forwards nothing', () => {
  const { routes } = compileLabels(
    { a: { 'r.a.rule': 'PathPrefix(`/a`)', 'mesh.route': 'b.test:80' } },
    {
      EntryPointDefaults: { websecure: { Tls: true } },
      Dynamic: { tls: { options: { default: caOf('one') } } },
    },
  )
  assert.deepEqual(routes.http.map(({ isTls, action }) => `${isTls} ${action.kind}`).toSorted(), [
    'false respond',
    'false respond',
    'true forward',
    'true forward',
  ])
})

test('the default options guard a host without TLS too, but no route that passes TLS through', () => {
  const relay = {
    'traefik.tcp.routers.relay.rule': 'HostSNI(`b.test`)',
    'traefik.tcp.routers.relay.tls.passthrough': 'true',
    'traefik.tcp.services.relay.loadbalancer.server.port': '443',
  }
  const { routers } = compileLabels(
    {
      a: {
        ...router('site', '/'),
        'r.plain.rule': 'Host(`a.test`)',
        's.a.loadbalancer.server.port': '80',
        ...relay,
      },
    },
    { Dynamic: { tls: { options: { default: caOf('one') } } } },
  )
  assert.deepEqual(routers.map(({ name, isGuarded }) => `${name} ${isGuarded}`).sort(), [
    'plain true',
    'relay false',
    'site true',
  ])
})

test('a file is refused for an option without which its servers would fail', () => {
  const loadBalancer = {
    servers: [{ address: '192.0.2.1:6379' }],
    healthCheck: { send: 'ROLE', expect: 'master' },
  }
  const { errors, backends } = readDynamicFile({
    http: {
      serversTransports: {
        old: { maxVersion: 'VersionTLS11' },
        modern: { minVersion: 'VersionTLS13' },
      },
    },
    tcp: { services: { redis: { loadBalancer } } },
  })
  assert.deepEqual(
    errors.map((text) => text.split(' ')[0]?.toLowerCase()),
    ['http.serverstransports.old.maxversion', 'tcp.services.redis.loadbalancer.healthcheck.expect'],
  )
  // The service of a stored file goes on working.
  assert.equal(backends.length, 1)
})
