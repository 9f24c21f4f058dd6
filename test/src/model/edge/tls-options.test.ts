import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { JsonObject } from '#mesh/base/json.ts'
import { readDynamicFile } from '#model/edge/traefik/dynamic-file.ts'
import { compileLabels, compileViews, problemsOf, serviceWith } from './compile-labels.ts'
import { htpasswd, labelsOf, taskPort, type ServiceLabels } from './label-cases.ts'

const caOf = (name: string) => ({ clientAuth: { caFiles: [`-----BEGIN CERTIFICATE-----${name}`] } })
const any = { clientAuth: { clientAuthType: 'RequireAnyClientCert' } }
const open = { clientAuth: { clientAuthType: 'NoClientCert' } }
const Dynamic = { tls: { options: { one: caOf('one'), two: caOf('two'), any, open } } }
const inStack = { 'com.docker.stack.namespace': 'shop' }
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
  const { errors, warnings } = readDynamicFile({ tls: { options: { one: { sniStrict: true } } } })
  assert.deepEqual(
    [errors, warnings],
    [[], ['tls.options.one.snistrict is not supported, and ignored']],
  )
})

test('warns of a minVersion that has no effect', () => {
  const { warnings } = readDynamicFile({
    tls: { options: { old: { minVersion: 'VersionTLS10' } } },
  })
  assert.match(warnings.join(), /minversion is ignored/)
})

test('missing options close the routers of their host, except those of an older stack', () => {
  const a = { ...router('admin', '/admin', 'gone'), ...router('site', '/site') }
  assert.deepEqual(statesOf({ old: router('old', '/old'), a, b: router('blog', '/blog') }), [
    'old forward',
    'admin respond',
    'site respond',
    'blog respond',
  ])
})

test('the older router chooses the CAs of a host', () => {
  const services = {
    a: { ...router('a', '/a', 'one'), ...inStack },
    b: { ...router('b', '/longer', 'two'), ...inStack },
  }
  assert.deepEqual(statesOf(services), ['a forward', 'b respond'])
  const { http } = compileLabels(services, { Dynamic }).routes
  assert.deepEqual(
    http.map(({ tlsOptions }) => tlsOptions),
    [undefined, 'one'],
  )
})

test('a route that needs a certificate is guarded against a newer stack', () => {
  const b = { ...router('b', '/'), 'r.b.priority': '1000' }
  assert.deepEqual(statesOf({ a: router('a', '/', 'one'), b }), ['a forward', 'b none'])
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

test('a newer stack requires a certificate for an older site only if that allows it', () => {
  const b = router('b', '/b', 'two')
  for (const a of [router('a', '/'), router('a', '/', 'one'), { 'r.a.rule': 'Host(`a.test`)' }]) {
    assert.deepEqual(statesOf({ a, b }), ['a forward', 'b none'])
  }
  const locked = compileLabels({ a: router('a', '/'), b }, { Dynamic })
  assert.match(problemsOf(locked), /give a the label mesh.route.share-with=b/)
  const shared = { ...router('a', '/'), 'mesh.route.share-with': 'b' }
  for (const a of [shared, router('a', '/', 'two')]) {
    assert.deepEqual(statesOf({ a, b }), ['a forward', 'b forward'])
  }
})

test("only the same CAs lead another stack to a protected route's tasks", () => {
  const login = { 'r.b.middlewares': 'auth', 'm.auth.basicauth.users': htpasswd }
  const stateOf = (a: Record<string, string>, options?: string, more = {}) =>
    statesOf({ a, b: { ...router('b', '/', options, 'b.test'), 'r.b.service': 'a', ...more } })[1]
  const a = router('a', '/', 'one')
  assert.deepEqual(
    [stateOf(a, 'one'), stateOf(a, 'two'), stateOf(a, 'any'), stateOf(a, undefined, login)],
    ['b forward', 'b none', 'b none', 'b none'],
  )
  const withLogin = { ...router('a', '/'), 'r.a.middlewares': 'x', 'm.x.basicauth.users': htpasswd }
  assert.deepEqual([stateOf(withLogin, 'any'), stateOf(withLogin, 'one')], ['b none', 'b forward'])
})

const conflictsOf = (more: Record<string, string>, Trust: string[] = []): string[] =>
  compileLabels({ a: { ...router('a', '/', 'one'), ...more } }, { Dynamic, Trust }).routers.flatMap(
    ({ conflict }) => conflict ?? [],
  )

test('reports a route to the same tasks without a certificate, unless it names its options', () => {
  const redirect = {
    'r.all.rule': 'PathPrefix(`/`)',
    'r.all.middlewares': 'https',
    'm.https.redirectscheme.scheme': 'https',
  }
  const gap = /reaches the tasks of router a without the client certificate/
  assert.match(conflictsOf({ 'mesh.route': `b.test:${taskPort}` }).join(), gap)
  assert.match(conflictsOf(router('b', '/', undefined, 'b.test')).join(), gap)
  assert.match(conflictsOf(redirect, ['10.0.0.1']).join(), gap)
  for (const more of [redirect, router('b', '/', 'open', 'b.test'), router('b', '/b')]) {
    assert.deepEqual(conflictsOf(more), [])
  }
})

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

const published = (TargetPort: number) => ({ Ports: [{ TargetPort, PublishedPort: 9 }] })

test("reports a protected port that is published or on the host's network", () => {
  const labels = labelsOf('a', router('a', '/', 'one'))
  const exposuresOf = (more: Parameters<typeof serviceWith>[2]): string =>
    compileViews([serviceWith('a', labels, more)], { Dynamic }).exposures.join()
  assert.match(exposuresOf(published(taskPort)), /is published, where clients need no certificate/)
  assert.match(exposuresOf({ network: 'host' }), /is on the host's network/)
  assert.equal(exposuresOf(published(taskPort + 1)), '')
})

test('under default options, the part of a router without TLS forwards nothing', () => {
  const { routes } = compileLabels(
    { a: { 'r.a.rule': 'PathPrefix(`/a`)', 'mesh.route': 'b.test:80' } },
    { TlsDefault: true, Dynamic: { tls: { options: { default: caOf('one') } } } },
  )
  assert.deepEqual(routes.http.map(({ isTls, action }) => `${isTls} ${action.kind}`).toSorted(), [
    'false respond',
    'false respond',
    'true forward',
    'true forward',
  ])
})
