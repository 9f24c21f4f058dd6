// `meshctl route explain` against the API of a fake cluster.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describeExplanation } from '#clients/api-client/explanation-text.ts'
import type { ApiRouteExplanation } from '#model/responses/route-explanation.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { outputOf } from '#test/support/meshctl.ts'
import { testCertificate } from '../../ingress/entry-point/test-certificate.ts'
import { userCallerOf } from '../user-caller.ts'

const run = (api: ApiServer, ...words: string[]) =>
  meshctl(api.socketPath, ['route', 'explain', ...words])
const explain = (api: ApiServer, ...words: string[]): Promise<string> =>
  outputOf(run(api, ...words))

const router = (rule: string, ...middlewares: string[]) => ({
  rule: `Host(\`a.test\`) && ${rule}`,
  service: 'nas',
  tls: {},
  middlewares,
})
const http = {
  routers: {
    site: router('PathPrefix(`/`)'),
    admin: router('PathPrefix(`/admin`)', 'office', 'key'),
    hook: router('Method(`POST`) && Header(`X-Hook`, `1`)', 'away'),
    old: { rule: 'Host(`old.test`)', service: 'nas', middlewares: ['ssl'] },
  },
  middlewares: {
    ssl: { headers: { sslRedirect: true, sslHost: 'canary.test' } },
    office: { ipAllowList: { sourceRange: ['10.0.0.0/8'] } },
    key: { addPrefix: { prefix: '/canary' } },
    away: { redirectRegex: { regex: '^.+$', replacement: 'https://b.test/canary' } },
  },
  services: { nas: { loadBalancer: { servers: [{ url: 'http://192.0.2.9:5000' }] } } },
}
const settings = {
  Enabled: true,
  EntryPointDefaults: { web: { RedirectTo: 'websecure' } },
  Dynamic: { http },
}
const hook = ['a.test', '-X', 'post', '--header', 'X-Hook: 1']
const fromOffice = ['https://a.test/x/../admin', '--client', '10.0.0.7']

test('route explain names the entry point, certificate, routers, middlewares and servers', async () => {
  await using api = await startApi()
  await api.call('POST', '/mesh/edge', settings)
  assert.match(await explain(api, 'a.test'), /Certificate: +the self-signed default/)
  const { chainPem: ChainPem, keyPem: KeyPem } = testCertificate('Own CA', 'a.test')
  await api.call('POST', '/mesh/certificates', { ChainPem, KeyPem })
  await api.call('POST', '/services/create', {
    Name: 'app',
    Labels: {
      'traefik.enable': 'true',
      'traefik.http.routers.typo.rule': 'Host(`a.test`) && Paht(`/x`)',
      'traefik.http.services.typo.loadbalancer.server.port': '80',
    },
    TaskTemplate: { ContainerSpec: { Image: 'x' } },
  })

  const text = await explain(api, ...fromOffice)
  for (const line of [
    /Entry point: +websecure, port 443/,
    /Certificate: +a\.test \(valid\), issued by .*Own CA/,
    /Path: +rules see \/admin/,
    /Router: +admin@file/,
    /site@file: matches, but has the lower priority/,
    /hook@file: .* does not match the method and the header fields/,
    /typo: is not served: .*Paht/,
    /key@file \(addprefix\): changes the path to \/canary\/admin/,
    /Tasks: +192\.0\.2\.9 outside the cluster, port 5000/,
    /Result: +nas@file gets the request for \/canary\/admin/,
  ]) {
    assert.match(text, line)
  }

  assert.equal(await explain(api, 'a.test/admin', '--format', '{{.Outcome.Status}}'), '403\n')
  assert.match(await explain(api, ...hook), /307: a redirect to https:\/\/b\.test\/canary/)
  assert.match(await explain(api, 'http://a.test/?q'), /301: a redirect to https:\/\/a\.test\/\?q/)
  assert.match(await explain(api, 'a.test:8443'), /listens on 80 \(web\), 443 \(websecure\)/)
})

test('route explain says that a guarded route wins a tie', async () => {
  await using api = await startApi()
  const routers = { b: router('PathPrefix(`/`)'), z: router('PathPrefix(`/`)', 'office') }
  await api.call('POST', '/mesh/edge', { ...settings, Dynamic: { http: { ...http, routers } } })
  const text = await explain(api, 'a.test')
  assert.match(text, /Router: +z@file/)
  assert.match(text, /b@file: matches with priority .* then guarded routes/)
})

test('route explain shows a reader no option of the dynamic file', async () => {
  const caller = { kind: 'local' } as const
  await using api = await startApi({}, { caller })
  await api.call('POST', '/mesh/edge', settings)
  Object.assign(caller, await userCallerOf(api, 'reader'))
  assert.match(await explain(api, 'http://a.test/'), /a redirect to https:\/\/a\.test/)
  for (const words of [hook, fromOffice, ['http://old.test:443']]) {
    const json = await explain(api, ...words, '--format', 'json')
    assert.match(json, /hidden from readers/)
    assert.doesNotMatch(json, /canary|10\.0\.0\.0/)
  }
})

test('only a deployer or an admin gets the key in a rule, and no URL confirms a part of that key', async () => {
  const caller = { kind: 'local' } as const
  await using api = await startApi({}, { caller })
  const keyed = router('PathRegexp(`^/query(/.*)?`) && Header(`X-Key`, `canary`)')
  await api.call('POST', '/mesh/edge', {
    ...settings,
    Dynamic: { http: { ...http, routers: { keyed } } },
    TraefikLabels: { 'traefik.http.routers.broken.rule': `${keyed.rule} &&` },
  })
  const deployer = await userCallerOf(api, 'deployer')
  const reader = await userCallerOf(api, 'reader')
  const readRules = async () => [
    await outputOf(meshctl(api.socketPath, ['route', 'ls', '--format', 'json'])),
    JSON.stringify((await api.call('GET', '/mesh/routes?since=')).json),
    await explain(api, 'https://a.test/', '--format', 'json'),
  ]

  Object.assign(caller, deployer)
  for (const text of await readRules()) assert.ok(text.includes(keyed.rule), text)

  Object.assign(caller, reader)
  for (const text of await readRules()) {
    assert.ok(text.includes(keyed.rule.replace('`canary`', '[hidden]')), text)
    assert.doesNotMatch(text, /canary/)
  }
  assert.match(await explain(api, 'https://a.test/'), /broken/)
  assert.doesNotMatch(await explain(api, 'https://cana/'), /broken/)
})

test('route explain refuses a malformed request without quoting it, and a disabled edge', async () => {
  await using api = await startApi()
  const cases: [RegExp, ...string[]][] = [
    [/meshctl edge enable/, 'a.test'],
    [/the URL must/, 'https://ann:canary@a.test'],
    [/the URL must/, 'ftp://a.test'],
    [/must be an IP address/, 'a.test', '--client', 'canary'],
    [/NAME: VALUE/, 'a.test', '--header', 'canary'],
    [/one line/, 'a.test', '--header', 'A: b\r\nC: canary'],
  ]
  for (const [message, ...words] of cases) {
    const { code, err } = await run(api, ...words)
    assert.notEqual(code, 0)
    assert.match(err, message)
    assert.doesNotMatch(err, /canary/)
  }
})

test('sniStrict for a self-signed site is a risk, and then shows in the list and the explanation', async () => {
  await using api = await startApi()
  await api.call('POST', '/mesh/edge', settings)
  const strict = { Dynamic: { http, tls: { options: { default: { sniStrict: true } } } } }
  const risks = async (): Promise<string> =>
    JSON.stringify((await api.call('POST', '/mesh/access/validate', { Edge: strict })).json)
  const routes = (): Promise<string> => outputOf(meshctl(api.socketPath, ['route', 'ls']))

  assert.match(await risks(), /"route:a\.test:@file","Text":"sniStrict would close a\.test/)
  await api.call('POST', '/mesh/edge', strict)
  assert.doesNotMatch(await risks(), /sniStrict/)
  assert.match(await routes(), /sniStrict refuses every client of a\.test/)
  assert.match(await explain(api, 'a.test'), /Result: +the edge closes the connection: .*sniStrict/)

  const { chainPem: ChainPem, keyPem: KeyPem } = testCertificate('Own CA', 'a.test')
  await api.call('POST', '/mesh/certificates', { ChainPem, KeyPem })
  assert.doesNotMatch(await routes(), /sniStrict/)
  assert.match(await explain(api, 'a.test'), /gets the request/)
})

test('a task whose port is closed does not get the request', async () => {
  await using api = await startApi()
  await api.call('POST', '/mesh/edge', settings)
  const served = JSON.parse(await explain(api, 'a.test', '--format', 'json')) as ApiRouteExplanation
  const { Route = assert.fail(), Route: { Router = assert.fail() } = {} } = served

  // The upstream still lists such a task, and the router does not count it.
  const closed = { ...served, Route: { ...Route, Router: { ...Router, Tasks: 0 } } }
  const request = { URL: 'https://a.test', Method: 'GET', Headers: [], Client: '192.0.2.1' }
  assert.match(describeExplanation(request, closed)['Result']?.join() ?? '', /gets an error/)
})
