import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PeerStatsMap } from '#ingress/stats/traffic-stats.ts'
import type { NodeLinks } from '#model/responses/links.ts'
import { IngressCounters } from '#node/usage/ingress-counters.ts'
import { LinkRecorder } from '#node/usage/link-recorder.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { noCounts } from '#wire/counts-delta.ts'

/** Starts n1, which reaches n3 through n2. It has had 30 s of traffic with n3, and PONGs only at first. */
async function startMeasured() {
  const clock = new FakeClock()
  const counters = new IngressCounters(clock)
  const links = new LinkRecorder({ clock, counters })
  const view = () => {
    const { catalog, observed } = api.mesh.view()
    const [n1, n2, n3] = api.mesh.nodeIds
    assert.ok(n1 && n2 && n3)
    const own = { ...(observed.nodes.get(n1) ?? assert.fail()), detours: { [n3]: n2 } }
    return { catalog, observed: { ...observed, nodes: new Map(observed.nodes).set(n1, own) } }
  }
  const api: ApiServer = await startApi({ links, view })

  const n3 = api.mesh.nodeIds[2] ?? assert.fail()
  const peers = new PeerStatsMap()
  const totals = Object.assign(peers.of(n3), { bytesOut: 1e9 })
  counters.record(peers, { ...noCounts, peers: peers.counts() })
  for (let second = 0; second < 30; second++) {
    totals.bytesOut += 1000
    totals.packetBytesOut += 500
    totals.packetBytesIn += 70
    const roundTripMs = [20, 22, 900][second]
    totals.pongs += roundTripMs === undefined ? 0 : 1
    totals.roundTripSumMs += roundTripMs ?? 0
    clock.advance(1000)
    counters.record(peers, { ...noCounts, peers: peers.counts() })
  }
  const linksOf = async (node: string) =>
    (await api.call('GET', `/mesh/stats/nodes/${node}`)).json as NodeLinks
  return { ...api, clock, n3, linksOf }
}

test('a link has its path in each direction, its usual round trip, and all its traffic', async () => {
  await using api = await startMeasured()
  const { Links } = await api.linksOf('n1')
  assert.deepEqual([Links.length, Links[0]?.Figures], [2, null])
  assert.deepEqual(Links[1], {
    NodeID: api.n3,
    Name: 'n3',
    Outbound: { Kind: 'relayed', Relay: 'n2' },
    Inbound: { Kind: 'direct' },
    Figures: { RoundTripMs: 22, SentBytesPerSecond: 1500, ReceivedBytesPerSecond: 70 },
  })
})

test('a dead peer has no round trip, and a silent ingress no figures', async () => {
  await using api = await startMeasured()
  api.mesh.setMember(api.n3, 'dead')
  const link = (await api.linksOf('n1')).Links[1]
  assert.deepEqual([link?.Outbound, link?.Figures?.RoundTripMs], [null, null])
  assert.equal((await api.linksOf('n3')).Error, 'is down')

  api.clock.advance(60_000)
  assert.equal((await api.linksOf('n1')).Links[1]?.Figures, null)
})
