import type { Clock } from '#mesh/base/clock.ts'
import type { LinkReport } from '#model/responses/links.ts'
import { rounded } from '#model/stats/load.ts'
import type { IngressCounts, PeerCount } from '#wire/ingress-counts.ts'

/** Rates are means over this many reports, which arrive once a second. */
const maxReports = 13
/** An ingress that has not reported for this long has no current figures. */
const maxReportAgeMs = 10_000
const maxRoundTrips = 5

/** The totals of one ingress process at one time, by the id of the peer. */
interface PeerTotals {
  readonly atMs: number
  readonly peers: ReadonlyMap<string, PeerCount>
}

const sentOf = ({ bytesOut, packetBytesOut }: PeerCount): number => bytesOut + packetBytesOut
const receivedOf = ({ bytesIn, packetBytesIn }: PeerCount): number => bytesIn + packetBytesIn

/** Turns the totals of this node's ingress processes into the round trip and the traffic to each peer. */
export class LinkRecorder {
  readonly #clock: Clock
  /** The last reports of each process, oldest first. */
  readonly #reports = new Map<object, readonly PeerTotals[]>()
  /** The last round trips to each peer. They outlast the reports, because an idle link is seldom pinged. */
  readonly #roundTripsMs = new Map<string, readonly number[]>()

  constructor({ clock }: { readonly clock: Clock }) {
    this.#clock = clock
  }

  /** Takes a report of the process that `source` identifies, or null if it has gone. */
  record(source: object, counts: Pick<IngressCounts, 'peers'> | null): void {
    if (counts === null) return void this.#reports.delete(source)
    const earlier = this.#reports.get(source) ?? []
    const peers = new Map(counts.peers.map((count) => [count.id, count]))
    const report = { atMs: this.#clock.monotonicMs(), peers }
    this.#reports.set(source, [...earlier, report].slice(-maxReports))

    for (const { id, pongs, roundTripSumMs } of counts.peers) {
      const before = earlier.at(-1)?.peers.get(id)
      const answered = pongs - (before?.pongs ?? 0)
      const sumMs = roundTripSumMs - (before?.roundTripSumMs ?? 0)
      if (answered <= 0 || sumMs < 0) continue
      const known = this.#roundTripsMs.get(id) ?? []
      this.#roundTripsMs.set(id, [...known, sumMs / answered].slice(-maxRoundTrips))
    }
    for (const id of this.#roundTripsMs.keys()) {
      if (!peers.has(id)) this.#roundTripsMs.delete(id)
    }
  }

  /** Returns the figures of each peer that a running ingress knows. */
  current(): LinkReport {
    const sinceMs = this.#clock.monotonicMs() - maxReportAgeMs
    const running = [...this.#reports.values()].filter((it) =>
      it.some(({ atMs }) => atMs > sinceMs),
    )
    const ids = new Set(running.flatMap((reports) => [...(reports.at(-1)?.peers.keys() ?? [])]))

    return [...ids].map((id) => {
      const sumRates = (totalOf: typeof sentOf): number =>
        rounded(running.reduce((sum, reports) => sum + rateOf(reports, id, totalOf), 0))
      const sorted = this.#roundTripsMs.get(id)?.toSorted((a, b) => a - b) ?? []
      const medianMs = sorted[Math.floor(sorted.length / 2)]
      const figures = {
        RoundTripMs: medianMs === undefined ? null : rounded(medianMs),
        SentBytesPerSecond: sumRates(sentOf),
        ReceivedBytesPerSecond: sumRates(receivedOf),
      }
      return [id, figures]
    })
  }
}

/** Returns by how much a total of the peer `id` has grown per second. */
function rateOf(reports: readonly PeerTotals[], id: string, totalOf: typeof sentOf): number {
  const points = reports.flatMap(({ atMs, peers }) => {
    const count = peers.get(id)
    return count === undefined ? [] : { atMs, total: totalOf(count) }
  })
  const first = points[0]
  const last = points.at(-1)
  if (first === undefined || last === undefined) return 0
  return (Math.max(0, last.total - first.total) * 1000) / Math.max(1000, last.atMs - first.atMs)
}
