// The virtual IP of a service with a canary, and of one that sleeps.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { overlayRules } from '#node/network/overlay-rules.ts'
import { readVipUse } from '#node/network/sleeping-vips.ts'
import { TrafficCluster } from '#test/src/manager/traffic/traffic-cluster.ts'
import { deriveNetworks } from '#test/support/derive-tables.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'

/** `web` has one task on an attachable network, which every node has. */
function onOverlay(labels: Record<string, string>): TrafficCluster {
  const cluster = new TrafficCluster(labels, 0)
  const Target = cluster.addNetwork('inner', '10.0.1.0/24', { Attachable: true })
  const TaskTemplate = { ContainerSpec: { Image: 'v1' }, Networks: [{ Target }] }
  cluster.patchSpec('web', { TaskTemplate })
  cluster.scale('web', 1)
  cluster.converge()
  return cluster
}

function rulesOf({ view }: TrafficCluster, chains: RegExp): string {
  const self = idOf('n1')
  const { networks } = deriveNetworks({ view, self, version: 1 })
  const tables = overlayRules({ self, networks, members: [], nameServers: [] })
  return Object.values(tables)
    .flatMap((table) => Object.entries(table?.chains ?? {}))
    .flatMap(([name, { rules }]) => (chains.test(name) ? rules : []))
    .join('\n')
}

const addressOf = (cluster: TrafficCluster, image: string): string =>
  cluster.runningWith(image)[0]?.body.Addresses?.[0]?.Addr.split('/')[0] ?? assert.fail()

for (const percent of [0, 25]) {
  test(`a canary gets ${percent} % of the connections`, () => {
    const cluster = onOverlay({ 'mesh.canary': `${percent}%` })
    cluster.setImage('web', 'v2')
    cluster.converge()
    const to = (image: string) =>
      `dnat to numgen inc mod 1 map { 0 : ${addressOf(cluster, image)} }`
    const tried = percent === 0 ? [] : [`numgen random mod 100 < 25 ${to('v2')}`]
    assert.deepEqual(rulesOf(cluster, /^vip_/).split('\n'), [...tried, to('v1')])
  })
}

test('records its use while it is awake, and diverts an untracked SYN while it sleeps', () => {
  const cluster = onOverlay({ 'mesh.sleep': '4s' })
  assert.match(rulesOf(cluster, /^vip_/), /^update @used_vips { ip daddr timeout 4s }\ndnat/)
  assert.doesNotMatch(rulesOf(cluster, /./), /notrack/)
  cluster.run(12)
  assert.match(
    rulesOf(cluster, /^(?:raw_)?prerouting/),
    /== syn notrack\n.*== syn ether daddr set/s,
  )
})

test('reads from nft how long ago each address was used', async () => {
  const output =
    'elements = { 10.0.1.2 timeout 15m expires 14m58s500ms,\n10.0.1.9 timeout 1d expires 23h }'
  const used = await readVipUse(() => Promise.resolve({ output, error: null }))
  assert.deepEqual(Object.fromEntries(used ?? []), { '10.0.1.2': 1500, '10.0.1.9': 3_600_000 })
})
