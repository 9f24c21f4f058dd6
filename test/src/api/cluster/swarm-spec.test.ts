import assert from 'node:assert/strict'
import { test } from 'node:test'
import { newClusterOf, parseInitRequest, parseJoinRequest } from '#api/cluster/join-request.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { toJson, typedBody } from '#model/catalog-object.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import type { Session } from '#clients/meshctl/session/session.ts'
import { printEntryWarnings } from '#clients/meshctl/swarm/swarm-settings.ts'
import { rootlessWarning } from '#node/containers/dockerd-settings.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { mergedInfo } from '#api/system/system-info.ts'
import type { LocalEngine } from '#api/server/local-engine.ts'
import type { ApiInfo } from '#model/responses/system.ts'

async function swarmOf(server: ApiServer) {
  const { json } = await server.call('GET', '/swarm')
  return json as { Version: { Index: number }; Spec: Record<string, Record<string, unknown>> }
}

async function update(server: ApiServer, spec: object) {
  const { Version } = await swarmOf(server)
  return server.call('POST', `/swarm/update?version=${Version.Index}`, spec)
}

test('swarm update stores every setting, and warns of those without effect', async () => {
  await using server = await startApi()
  const flags =
    '--task-history-limit -1 --cert-expiry 2h --dispatcher-heartbeat 20s --max-snapshots 3'
  const { code, err } = await meshctl(server.socketPath, ['swarm', 'update', ...flags.split(' ')])
  assert.equal(code, 0, err)
  assert.deepEqual(err.match(/(?<=setting )\S+/g), ['Raft.KeepOldSnapshots'])
  assert.match(
    (await server.call('GET', '/info')).text,
    /"unused-setting","Text":"WARNING: the swarm setting Raft\.Keep/,
  )
  assert.equal(meshPolicy.clusterCa(server.mesh.view().catalog)?.lifetimeMs, 7_200_000)

  const { Spec } = await swarmOf(server)
  assert.deepEqual(Spec['Orchestration'], { TaskHistoryRetentionLimit: -1 })
  const unset = { Name: '', Labels: null, Raft: { ElectionTick: 0 }, CAConfig: {} }
  for (const spec of [Spec, unset]) {
    const { status, text } = await update(server, spec)
    assert.deepEqual([status, text], [200, ''])
    assert.deepEqual((await swarmOf(server)).Spec, Spec)
  }
})

test('init --force-new-cluster keeps the settings of `cluster update`', async () => {
  await using server = await startApi()
  const Labels = { 'mesh.allow-privileged': 'true' }
  await update(server, { Labels })
  await server.api.applyInitSettings(parseInitRequest({ Spec: { Labels: {} } }))
  assert.deepEqual((await swarmOf(server)).Spec['Labels'], Labels)
})

test('swarm update rejects what Swarm rejects', async () => {
  await using server = await startApi()
  const cases = [
    [{ Name: 'other' }, /must be named \\"default/],
    [{ CAConfig: { NodeCertExpiry: 60e9 } }, /minimum certificate expiry time is: 1h0m0s/],
    [{ Dispatcher: { HeartbeatPeriod: -1 } }, /HeartbeatPeriod/],
    [{ CAConfig: { ExternalCAs: [{ Protocol: 'acme', URL: 'https://ca' }] } }, /must be cfssl/],
  ] as const
  for (const [spec, message] of cases) {
    const { status, text } = await update(server, spec)
    assert.equal(status, 400)
    assert.match(text, message)
  }
})

const poolsOf = async (body: object) =>
  (await newClusterOf(parseInitRequest(body), systemClock)).settings?.AddressPools

test('a subnet size counts only with an address pool', async () => {
  assert.equal(await poolsOf({ DefaultAddrPool: null, SubnetSize: 24 }), undefined)
  assert.deepEqual(await poolsOf({ DefaultAddrPool: ['10.20.3.0/16'], SubnetSize: 26 }), {
    Pools: ['10.20.0.0/16'],
    SubnetSize: 26,
  })
  await assert.rejects(poolsOf({ DefaultAddrPool: ['10.20.0.0/25'] }), /smaller than one subnet/)
  await assert.rejects(
    poolsOf({ DefaultAddrPool: ['10.20.0.0/16'], SubnetSize: 30 }),
    /out of range/,
  )
  await assert.rejects(poolsOf({ DefaultAddrPool: ['2001:db8::/32'] }), /invalid base pool/)
})

test("a manager's address may have Swarm's tcp:// scheme, and no other", () => {
  const JoinToken = `SWMTKN-1-${'0'.repeat(50)}-${'0'.repeat(25)}`
  const parse = (...RemoteAddrs: string[]) =>
    parseJoinRequest({ JoinToken, RemoteAddrs }).RemoteAddrs
  assert.deepEqual(parse('tcp://a:1', 'tcp://b', '[::1]'), ['a:1', 'b', '[::1]'])
  for (const text of ['http://a:1', 'a:x', 'a:0', '']) {
    assert.throws(() => parse(text), /invalid remote address/)
  }
})

test('a node that enters a cluster hears of unused settings, NAT and a rootless engine, and of nothing else', async () => {
  await using server = await startApi()
  const { mesh } = server
  await meshctl(server.socketPath, ['swarm', 'update', '--max-snapshots', '3'])
  const object = mesh.view().catalog.get('node', mesh.self) ?? assert.fail()
  const node = typedBody('node', object)
  const body = toJson({ ...node, Mesh: { ...node.Mesh, OutboundOnly: true } })
  mesh.apply([{ kind: 'update', object: { ...object, body }, ifVersion: null }])
  const info = (await server.call('GET', '/info')).json as ApiInfo
  const own = info.Warnings ?? []
  assert.equal(own.length, 2)
  const ofEngine = {
    SecurityOptions: ['name=rootless'],
    Warnings: ['WARNING: No swap limit support'],
  }
  const engine = { optionalJson: async () => ofEngine } as unknown as LocalEngine
  const { WarningCodes } = await mergedInfo(engine, '/info', info, info.WarningCodes)

  const printed: string[] = []
  const session = { io: { err: (text: string): void => void printed.push(text.trim()) } } as Session
  printEntryWarnings(session, WarningCodes)
  assert.deepEqual(printed, [...own, `WARNING: ${rootlessWarning}`])
})
