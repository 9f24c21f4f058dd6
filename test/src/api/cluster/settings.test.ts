// `meshctl cluster settings`, and the default limits of HTTP ports that it shows.
import assert from 'node:assert/strict'
import { Agent } from 'node:http'
import { test } from 'node:test'
import type { ApiSetting } from '#model/responses/settings.ts'
import { RouteDeriver } from '#node/routing/derive-routes.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'

const run = (api: ApiServer, line: string, input = '') =>
  succeeded(meshctl(api.socketPath, line.split(' '), { input }))

async function settingsOf(api: ApiServer): Promise<string[]> {
  const { out } = await run(api, 'cluster settings --format json')
  return out
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as ApiSetting)
    .map(({ Scope, Name, Value, Source, Place }) => [Scope, Name, Value, Source, Place].join(' | '))
}

test('lists each kind of setting with its source and its place, and no secret', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const changed = async () => (await settingsOf(api)).filter((row) => !row.includes('| default |'))
  assert.deepEqual(await changed(), [])
  const headers = { customRequestHeaders: { 'X-Token': 'hunter2' } }
  await run(api, 'swarm update --task-history-limit 2')
  await run(api, 'cluster update --volume-move-limit 50g --volume-placement swarm')
  await run(api, 'cluster update --volume-placement=')
  await run(api, 'edge update --limit body-timeout=2h --acme-directory https://a:hunter2@ca.test/d')
  await run(api, 'edge apply -', JSON.stringify({ http: { middlewares: { token: { headers } } } }))
  await run(
    api,
    'service create -d --name db -l a=b -l mesh.drain=5s -l mesh.backup.dump=hunter2 x',
  )
  assert.deepEqual(await changed(), [
    'cluster | task-history-limit | 2 | set | meshctl cluster update --task-history-limit',
    'cluster | volume-move-limit | 50g | set | meshctl cluster update --volume-move-limit',
    'edge | acme | true | set | meshctl edge update --acme',
    'edge | acme-directory | https://ca.test/d | set | meshctl edge update --acme-directory',
    'edge | body-timeout | 2h | set | meshctl edge update --limit',
    'edge | http.middlewares | token@file | set | meshctl edge apply',
    'service db | mesh.drain | 5s | label | meshctl service update --label-add',
    'service db | mesh.backup.dump | [a command; see service inspect] | label | meshctl service update --label-add',
  ])
})

test('names the nodes that do not respond', async () => {
  const endpoint = { target: 'http://127.0.0.1:1', agent: new Agent() }
  await using api = await startApi({ dialApi: () => endpoint }, { nodes: ['n1', 'n2'] })
  const { out, err } = await run(api, 'cluster settings')
  assert.match(out, /^SCOPE +SETTING +VALUE +SOURCE +CHANGE WITH\n/)
  assert.match(
    err,
    /^warning: the settings of node n2 are not listed, because it cannot be reached/,
  )
})

test('HTTP ports have the defaults of the edge', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const { mesh } = api
  const labels = '-l mesh.ingress.80.protocol=http -l mesh.ingress.80.body-timeout=5m'
  await run(api, `service create -d --name web -p 80:80 -p 81:81 ${labels} x`)

  const { listeners } = new RouteDeriver().derive({
    view: mesh.view(),
    self: mesh.self,
    version: 1,
  })
  assert.partialDeepStrictEqual(listeners[0]?.options, {
    headTimeoutMs: 60_000,
    bodyTimeoutMs: 300_000,
    keepAliveTimeoutMs: 660_000,
    connectTimeoutMs: 30_000,
    maxHeadBytes: 1_048_576,
  })
  assert.equal(listeners[1]?.options.connectTimeoutMs, 3000)
})
