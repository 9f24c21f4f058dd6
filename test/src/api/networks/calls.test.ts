// What commands say about the calls between services, against the API of a fake cluster.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { accessCheck } from '#manager/health/access-rules.ts'
import type { Reachability } from '#manager/health/check.ts'
import type { CallRecord } from '#model/calls/call-record.ts'
import { mergeCallRecords } from '#model/calls/cluster-calls.ts'
import type { Examination } from '#model/diagnosis/observations.ts'
import { namespaceLabel } from '#model/docker.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { specOn } from './network-calls.ts'

const call = (from: string, to: string, port: number, tries = 0) =>
  ({
    network: 'proxy',
    from,
    isFromContainer: false,
    to,
    protocol: 'tcp',
    port,
    isRefused: tries > 0,
    tries,
    lastAtMs: Date.now(),
  }) as const
const record: CallRecord = {
  atMs: Date.now(),
  watchedMs: 6 * 86_400_000,
  missedAtMs: null,
  calls: [
    call('shop_web', 'shop_db', 5432),
    call('mon_mon', 'shop_web', 9100),
    call('mon_mon', 'shop_db', 5432, 14),
    call('removed', 'shop_db', 5432),
  ],
}

const specOf = (name: string, labels = {}) =>
  specOn(name, ['proxy'], {
    Labels: { [namespaceLabel]: name.split('_')[0], ...labels },
    Mode: { Replicated: { Replicas: 0 } },
  })

async function start(calls = record.calls): Promise<ApiServer> {
  const api = await startApi(
    { readCalls: () => Promise.resolve({ ...record, calls }) },
    { nodes: ['n1'] },
  )
  await run(api, 'network create --attachable proxy')
  for (const name of ['shop_web', 'shop_db', 'mon_mon']) {
    await api.call('POST', '/services/create', specOf(name))
  }
  return api
}

const run = (api: ApiServer, line: string) => succeeded(meshctl(api.socketPath, line.split(' ')))
const errorOf = async (api: ApiServer, line: string) =>
  (await meshctl(api.socketPath, line.split(' '))).err
const rowsOf = async (api: ApiServer, line: string) =>
  (await run(api, line)).out.replaceAll(/ +/g, ' ').trim().split('\n').slice(1)

function findingsOf({ mesh }: ApiServer, nowMs = record.atMs): string {
  const view = mesh.view()
  const calls = mergeCallRecords(view, new Map([[mesh.self, record]]), record)
  const findings = accessCheck.findings({ view, calls, nowMs } as Examination, {} as Reachability)
  return findings.map(({ what, hint }) => `${what}; ${hint}`).join('\n')
}

test('a tap names the calls of its service that are still refused', async () => {
  await using api = await start()
  assert.doesNotMatch(await errorOf(api, 'tap --no-stream'), /calls from/)
  await run(api, 'network isolate --accept calls:proxy proxy')
  assert.match(await errorOf(api, 'tap --no-stream shop_db'), /mon_mon to shop_db:5432 are refused/)
  assert.doesNotMatch(await errorOf(api, 'tap --no-stream shop_web'), /calls from/)
})

test('suggestions admit the answered calls, and none that was or is refused', async () => {
  await using api = await start()
  assert.deepEqual(await rowsOf(api, 'network calls --suggest'), [
    'mon_mon mesh.callers=none',
    'shop_db mesh.callers=web',
    'shop_web mesh.callers=service/mon_mon:9100',
  ])
  const { out, err } = await run(api, 'network calls --refused')
  assert.match(out, /STATE\nmon_mon +shop_db +5432.tcp .*refused \(14 tries\), now allowed\n$/)
  assert.match(err, /watched for/)

  assert.match(
    (await run(api, 'network isolate --accept calls:proxy proxy')).err,
    /refuses mon_mon -> shop_web/,
  )
  assert.deepEqual(await rowsOf(api, 'network calls --suggest shop_web'), [
    'shop_web mesh.callers=none',
  ])
  assert.match(
    findingsOf(api),
    /^service shop_db has refused mon_mon.*mesh.callers=stack\/shop,service\/mon_mon:5432$/,
  )
  assert.equal(findingsOf(api, record.atMs + 7_200_000), '')
})

test('the watch is no longer than the record, or than the age of the service', async (t) => {
  await using api = await start()
  const now = t.mock.method(systemClock, 'nowMs', () => Date.now() + 10 * 60_000)
  assert.match(await errorOf(api, 'network calls shop_db'), /watched for 10 minutes/)
  now.mock.mockImplementation(() => Date.now() + 2 * record.watchedMs)
  assert.match(await errorOf(api, 'network calls shop_db'), /watched for 6 days/)
})

test('isolation refuses to break a seen call, and each of its hints works', async () => {
  await using api = await start()
  const isolate = () => meshctl(api.socketPath, 'network isolate --allow none proxy'.split(' '))
  const { code, err } = await isolate()
  assert.equal(code, 4)
  assert.match(
    err,
    /1 call, .*watching.*mesh.callers=stack\/shop,service\/mon_mon:9100 on shop_web.*--allow mon_mon:9100/s,
  )

  assert.match(
    (await run(api, 'network isolate --allow mon_mon:9100 proxy')).out,
    /watched for.*\nUDP without replies/,
  )
  assert.equal((await isolate()).code, 4)
  await run(
    api,
    'service update -d --label-add mesh.callers=stack/shop,service/mon_mon:9100 shop_web',
  )
  assert.equal((await isolate()).code, 0)
  assert.match((await run(api, 'access shop_web')).out, /only stack shop, mon_mon on port 9100/)
})

test('a preview says whether a label admits more or fewer callers', async () => {
  await using api = await start()
  await run(api, 'network isolate --accept calls:proxy proxy')
  const effects = []
  for (const allow of ['stack/shop', 'web', 'web,stack/mon:1', '*']) {
    const { json } = await api.call('POST', '/mesh/access/validate', {
      Services: [specOf('shop_db', { 'mesh.callers': allow })],
    })
    effects.push(
      (json as { Changes: { Effect: string }[] }).Changes.map(({ Effect }) => Effect).join(),
    )
  }
  assert.deepEqual(effects, ['', 'restricts', 'opens', 'opens'])
})

test('`access`, and not the doctor, names a login that other stacks get past, until the network is isolated', async () => {
  await using api = await start()
  await run(api, 'edge enable')
  const login = {
    'traefik.enable': 'true',
    'traefik.http.routers.one.rule': 'Host(`one.test`)',
    'traefik.http.routers.one.middlewares': 'one',
    'traefik.http.middlewares.one.basicauth.users': 'ann:{SHA}GpHWL3ymc5liWkNopqtdSjuqYHM=',
    'traefik.http.services.one.loadbalancer.server.port': '80',
  }
  await api.call('POST', '/services/create', specOf('wiki_web', login))
  assert.doesNotMatch(findingsOf(api), /can call/)
  assert.match(
    await errorOf(api, 'access wiki'),
    /can call wiki_web directly.*network isolate proxy/,
  )
  await run(api, 'network isolate --accept calls:proxy proxy')
  assert.doesNotMatch(await errorOf(api, 'access'), /wiki_web/)
  await run(api, 'network isolate --allow *:81 proxy')
  assert.doesNotMatch(await errorOf(api, 'access'), /wiki_web/)
  await run(api, 'network isolate --allow *:80 proxy')
  assert.match(await errorOf(api, 'access'), /can call wiki_web directly.*replace \*:PORT/)
})

test('a preview names the callers that are lost, also if others are added', async () => {
  await using api = await start()
  await run(api, 'network isolate --accept calls:proxy proxy')
  await run(api, 'service update -d --label-add mesh.callers=web,service/mon_mon:80 shop_db')
  for (const [labels, expected] of [
    [{}, /opens .* only stack shop; now refuses mon_mon on port 80"/],
    [
      { 'mesh.callers': 'web:1,service/mon_mon:80' },
      /restricts .*; now refuses other calls of shop_web"/,
    ],
  ] as const) {
    const Services = [specOf('shop_db', labels)]
    assert.match((await api.call('POST', '/mesh/access/validate', { Services })).text, expected)
  }
})

test('isolation does not advise to admit every container, and does not do so silently', async () => {
  await using api = await start([
    ...record.calls,
    { ...call('', 'shop_db', 80), isFromContainer: true },
  ])
  assert.match(
    await errorOf(api, 'network isolate proxy'),
    /try: use --allow mon_mon:9100 --accept calls:proxy if/,
  )
  assert.match(await errorOf(api, 'network isolate --allow * proxy'), /error: .*isolate nothing/)
  assert.match(
    (await run(api, 'network isolate --accept calls:proxy --allow *:80 proxy')).err,
    /every container can call port 80/,
  )
})

test('a hint keeps the whole stack, although one of its services has its name', async () => {
  await using api = await start()
  await api.call('POST', '/services/create', specOf('shop_shop'))
  const [label] = /mesh.callers=\S+/.exec(await errorOf(api, 'network isolate proxy')) ?? []
  await run(api, `service update -d --label-add ${label} shop_web`)
  assert.match((await run(api, 'access shop_web')).out, /only stack shop, mon_mon on port 9100/)
})

test('a stranger does not take the grant of a removed sibling, or of a stack', async () => {
  await using api = await start()
  await run(api, 'service update -d --label-add mesh.callers=web,stack/mon shop_db')
  assert.match((await run(api, 'access shop_db')).out, /only shop_web, stack mon /)

  await api.call('DELETE', '/services/shop_web')
  for (const name of ['web', 'shop_web', 'mon']) {
    await run(api, `service create -d --network proxy --name ${name} x`)
  }
  assert.match((await run(api, 'access shop_db')).out, /only stack mon /)
})
