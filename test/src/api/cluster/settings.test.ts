// `meshctl cluster settings`, and the default limits of HTTP ports that it shows.
import assert from 'node:assert/strict'
import { Agent } from 'node:http'
import { test } from 'node:test'
import { planRestore } from '#api/cluster/restore-plan.ts'
import { takeSnapshot } from '#api/cluster/snapshot-file.ts'
import { typedBody } from '#model/catalog-object.ts'
import { clusterOf, updateCluster } from '#model/cluster/cluster.ts'
import { reduceCluster } from '#model/cluster/projection.ts'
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
    'swarm | task-history-limit | 2 | set | meshctl swarm update --task-history-limit',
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

test('HTTP ports have the defaults of the edge, unless the cluster or its snapshot is from 0.6', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const { mesh } = api
  const labels = '-l mesh.ingress.80.protocol=http -l mesh.ingress.80.body-timeout=5m'
  await run(api, `service create -d --name web -p 80:80 -p 81:81 ${labels} x`)
  const deriver = new RouteDeriver()
  const limits = () =>
    deriver
      .derive({ view: mesh.view(), self: mesh.self, version: 1 })
      .listeners.map(({ options }) => [
        options.headTimeoutMs,
        options.bodyTimeoutMs,
        options.keepAliveTimeoutMs,
        options.connectTimeoutMs,
        options.maxHeadBytes,
      ])
  const cluster = () => clusterOf(mesh.view().catalog) ?? assert.fail()
  const ofTcp = [10_000, 25_000, 60_000, 3000, 16_384]
  const current = [[60_000, 300_000, 660_000, 30_000, 1_048_576], ofTcp]
  const former = [ofTcp.with(1, 300_000), ofTcp]
  const snapshot = () => takeSnapshot(mesh.view().catalog, { clusterId: 'lost', takenAtMs: 1 })
  const restore = (saved: ReturnType<typeof snapshot>): void => {
    const target = { clusterId: cluster().id, nowMs: 1 }
    for (const batch of planRestore(mesh.view().catalog, saved, target).batches) mesh.apply(batch)
  }
  assert.deepEqual(limits(), current)
  const stored = mesh.view().catalog.list('cluster')[0] ?? assert.fail()
  assert.equal(typedBody('cluster', reduceCluster(stored)).Defaults, '0.7', 'workers get it')
  const of07 = snapshot()

  const { Defaults: _, ...body } = cluster().body
  mesh.apply([updateCluster(cluster(), body)])
  await run(api, 'swarm update --task-history-limit 2')
  assert.deepEqual(limits(), former)
  assert.deepEqual(
    (await settingsOf(api)).flatMap(
      (row) => /^http ports \| (.*) \| default of 0.6/.exec(row)?.[1] ?? [],
    ),
    [
      'connect-timeout | 3s',
      'header-timeout | 10s',
      'body-timeout | 25s',
      'keep-alive-timeout | 60s',
      'max-header-size | 16k',
    ],
  )
  const of06 = snapshot()
  restore(of07)
  assert.deepEqual(limits(), current)
  restore(of06)
  assert.deepEqual(limits(), former)
})
