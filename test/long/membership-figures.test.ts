/**
 * Measures SWIM with 100 members against its papers: detection and dissemination times, idle
 * bandwidth, and false positives when a tenth of the members pause repeatedly, as in Lifeguard's
 * evaluation.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { NodeId } from '#mesh/base/ids.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { lanDefaults, type MembershipOptions } from '#mesh/membership/options.ts'
import { suspicionMinMs } from '#mesh/membership/suspicion.ts'
import type { MemberState } from '#mesh/membership/types.ts'
import { MembershipCluster } from '../sim/membership-cluster.ts'

const nodes = 100
/** The IPv4 and UDP headers. */
const headerBytes = 28

function startCluster(seed: number, membership?: Partial<MembershipOptions>): MembershipCluster {
  const cluster = new MembershipCluster({
    nodes,
    seed,
    connections: false,
    ...(membership !== undefined && { membership }),
  })
  cluster.clock.advance(3000)
  cluster.observations.length = 0
  return cluster
}

const percentile = (sorted: readonly number[], percent: number): number =>
  sorted[Math.min(sorted.length - 1, Math.floor((sorted.length * percent) / 100))] ?? Number.NaN

function formatPercentiles(values: readonly number[]): string {
  const sorted = values.toSorted((left, right) => left - right)
  const figures = [50, 95, 99].map((percent) => `p${percent} ${percentile(sorted, percent)}`)
  return `${figures.join(', ')}, max ${sorted.at(-1)} ms`
}

/** Returns the sorted times at which any member saw `of` in `state`. */
function observedAtMs(cluster: MembershipCluster, of: NodeId, state: string): number[] {
  return cluster.observations
    .filter((observation) => observation.of === of && observation.state === state)
    .map(({ atMs }) => atMs)
    .toSorted((left, right) => left - right)
}

test('detection and dissemination times with 100 members match the formulas', (t) => {
  const cluster = startCluster(1)
  const suspected: number[] = []
  const found: number[] = []
  const spread: number[] = []
  const known: number[] = []
  for (let round = 0; round < 6; round++) {
    const victim = cluster.id((round * 37) % nodes)
    cluster.observations.length = 0
    const crashedAtMs = cluster.clock.monotonicMs()
    cluster.crash(victim, 'silent')
    cluster.clock.advance(3500)
    assert.deepEqual(cluster.statesOf(victim), ['dead'])
    const deaths = observedAtMs(cluster, victim, 'dead')
    const [firstMs = Number.NaN] = deaths
    suspected.push((observedAtMs(cluster, victim, 'suspect')[0] ?? Number.NaN) - crashedAtMs)
    found.push(firstMs - crashedAtMs)
    spread.push(...deaths.map((atMs) => atMs - firstMs))
    known.push(...deaths.map((atMs) => atMs - crashedAtMs))
    cluster.start(victim)
    cluster.clock.advance(1000)
  }
  const { probePeriodMs, suspicionMult: mult, gossipPeriodMs, gossipFanout } = lanDefaults
  const firstProbeMs = probePeriodMs / (1 - (1 - 1 / (nodes - 1)) ** (nodes - 1))
  const minMs = suspicionMinMs({ mult, probePeriodMs, members: nodes })
  const rounds = Math.log((nodes + 1) * 9999) / (0.5 * gossipFanout)
  const spreadMs = rounds * gossipPeriodMs
  const report = (what: string, values: readonly number[], formulaMs: number): void =>
    t.diagnostic(`${what}: ${formatPercentiles(values)}; formula ${Math.round(formulaMs)} ms`)
  report('first suspicion', suspected, firstProbeMs + probePeriodMs)
  report('first declared dead', found, firstProbeMs + probePeriodMs + minMs)
  report('dissemination (to 99.99 %)', spread, spreadMs)
  report('dead at each member', known, firstProbeMs + probePeriodMs + minMs + spreadMs)
  const sorted = known.toSorted((left, right) => left - right)
  assert.ok(percentile(sorted, 50) <= firstProbeMs + probePeriodMs + minMs + spreadMs)
  assert.ok((sorted.at(-1) ?? Infinity) <= 2 * (firstProbeMs + probePeriodMs + minMs))
})

test('idle gossip with 100 members costs each at most 3 kB per second', (t) => {
  const cluster = startCluster(2)
  // Lets the initial updates reach their retransmit limit.
  cluster.clock.advance(4000)
  cluster.sentBytes = 0
  cluster.sentPackets = 0
  const seconds = 10
  cluster.clock.advance(seconds * 1000)
  const perNode = cluster.sentBytes / nodes / seconds
  const onTheWire = perNode + (cluster.sentPackets * headerBytes) / nodes / seconds
  const packets = cluster.sentPackets / nodes / seconds
  t.diagnostic(
    `${packets.toFixed(1)} packets, ${perNode.toFixed(0)} bytes per second and node; ` +
      `${onTheWire.toFixed(0)} with the headers of IP and UDP`,
  )
  assert.ok(onTheWire <= 3000, `${onTheWire} B/s`)
})

/**
 * SWIM without Lifeguard: no local health, a fixed suspicion timeout, and no stall compensation.
 */
const plainSwim: Partial<MembershipOptions> = {
  healthLevels: 1,
  suspicionMaxMult: 1,
  expectedConfirmations: 0,
  stallToleranceMs: Infinity,
}

interface FalsePositives {
  readonly suspected: number
  readonly declaredDead: number
}

/**
 * Pauses a tenth of the members repeatedly, and counts how often healthy members are seen as
 * suspect or dead.
 */
function countFalsePositives(membership: Partial<MembershipOptions> | undefined): FalsePositives {
  const cluster = startCluster(3, membership)
  const random = new SeededRandom(11)
  const slow = new Set(cluster.ids.filter((_, at) => at % 10 === 0))
  for (const id of slow) {
    const stall = (): void => {
      const pauseMs = 1500 + random.below(1500)
      cluster.pause(id, pauseMs)
      cluster.clock.after(pauseMs + 2 + random.below(8), stall)
    }
    cluster.clock.after(random.below(1500), stall)
  }
  cluster.clock.advance(12_000)
  const count = (state: MemberState): number =>
    cluster.observations.filter((one) => one.state === state && !slow.has(one.of)).length
  return { suspected: count('suspect'), declaredDead: count('dead') }
}

test('Lifeguard prevents the false positives that slow members cause in plain SWIM', (t) => {
  const withoutLifeguard = countFalsePositives(plainSwim)
  const withLifeguard = countFalsePositives(undefined)
  const report = (variant: string, { suspected, declaredDead }: FalsePositives): void =>
    t.diagnostic(
      `${variant} Lifeguard: healthy members suspected ${suspected} times, declared dead ${declaredDead} times`,
    )
  report('without', withoutLifeguard)
  report('with', withLifeguard)
  // Only the slow members themselves are misled, because the others check each accusation.
  assert.ok(withoutLifeguard.suspected >= 10, 'plain SWIM produces false suspicions')
  assert.ok(withoutLifeguard.declaredDead > 0, 'plain SWIM produces false deaths')
  assert.ok(withLifeguard.suspected * 20 <= withoutLifeguard.suspected)
  assert.equal(withLifeguard.declaredDead, 0)
})
