import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { JsonObject } from '#mesh/base/json.ts'
import { readDynamicFile } from '#model/edge/traefik/dynamic-file.ts'
import { compileLabels, problemsOf } from './compile-labels.ts'
import type { ServiceLabels } from './label-cases.ts'

const caOf = (name: string) => ({ clientAuth: { caFiles: [`-----BEGIN CERTIFICATE-----${name}`] } })
const Dynamic = { tls: { options: { one: caOf('one'), two: caOf('two') } } }
const router = (name: string, path: string, options?: string): Record<string, string> => ({
  [`r.${name}.rule`]: `Host(\`a.test\`) && PathPrefix(\`${path}\`)`,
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

test('missing options close the routers of their host, but only within their stack', () => {
  const a = { ...router('admin', '/admin', 'gone'), ...router('site', '/site') }
  assert.deepEqual(statesOf({ a, b: router('blog', '/blog') }), [
    'admin respond',
    'site respond',
    'blog forward',
  ])
})

test('the older router chooses the CAs of a host', () => {
  const services = { a: router('a', '/a', 'one'), b: router('b', '/longer', 'two') }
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
  assert.match(problems, /requests without TLS need none/)
})
