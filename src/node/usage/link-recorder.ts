import type { Clock } from '#mesh/base/clock.ts'
import type { LinkReport } from '#model/responses/links.ts'
import { LoadHistory } from '#model/stats/load-history.ts'
import { loadField, loadOf, rounded } from '#model/stats/load.ts'
import { maxSeries } from '#wire/ingress-series.ts'
import type { CountInterval, IngressCounters } from './ingress-counters.ts'

/** Rates are means over this time. */
const rateWindowMs = 12_000
/** An ingress that has not reported for this long has no current figures. */
const maxReportAgeMs = 10_000
const maxRoundTrips = 5

/** Keeps the round trip and the traffic between this node and each peer. */
export class LinkRecorder {
  readonly #clock: Clock
  readonly #counters: IngressCounters
  readonly #bytes = new LoadHistory({
    bucketMs: 1000,
    spanMs: rateWindowMs,
    width: loadField.bytesOut + 1,
    maxKeys: maxSeries.peers,
  })
  /** The last round trips to each peer. They do not expire, because an idle link is seldom pinged. */
  readonly #roundTripsMs = new Map<string, readonly number[]>()

  constructor({ clock, counters }: { readonly clock: Clock; readonly counters: IngressCounters }) {
    this.#clock = clock
    this.#counters = counters
    counters.onInterval((interval) => this.#record(interval))
  }

  /** Returns the figures of each peer that a running ingress knows. */
  current(): LinkReport {
    const { firstReportMs, lastReportMs: toMs } = this.#counters
    if (this.#clock.monotonicMs() - toMs >= maxReportAgeMs) return []
    const fromMs = toMs - Math.max(1000, Math.min(rateWindowMs, toMs - firstReportMs))

    return [...this.#peerIds()].map((id) => {
      const rates = this.#bytes.perSecond(id, fromMs, toMs)
      const medianMs = this.#roundTripMs(id)
      const figures = {
        RoundTripMs: medianMs === undefined ? null : rounded(medianMs),
        SentBytesPerSecond: rounded(rates[loadField.bytesOut] ?? 0),
        ReceivedBytesPerSecond: rounded(rates[loadField.bytesIn] ?? 0),
      }
      return [id, figures]
    })
  }

  #record({ increases, fromMs, toMs }: CountInterval): void {
    if (increases.peers.length === 0) return
    this.#bytes.expire(toMs)
    for (const { id, pongs, roundTripSumMs, ...peer } of increases.peers) {
      const bytesIn = peer.bytesIn + peer.packetBytesIn
      const bytesOut = peer.bytesOut + peer.packetBytesOut
      this.#bytes.add(id, loadOf({ bytesIn, bytesOut }), Math.min(fromMs, toMs - 1), toMs)

      if (pongs === 0) continue
      const known = this.#roundTripsMs.get(id) ?? []
      this.#roundTripsMs.set(id, [...known, roundTripSumMs / pongs].slice(-maxRoundTrips))
    }

    const peerIds = this.#peerIds()
    for (const id of this.#roundTripsMs.keys()) if (!peerIds.has(id)) this.#roundTripsMs.delete(id)
  }

  /** Returns the median of the last round trips. Until the next PONG, an adopted ingress supplies its mean. */
  #roundTripMs(id: string): number | undefined {
    const sorted = this.#roundTripsMs.get(id)?.toSorted((a, b) => a - b)
    if (sorted !== undefined) return sorted[Math.floor(sorted.length / 2)]

    const totals = this.#counters.totals.flatMap(({ peers }) => peers)
    const total = totals.find((peer) => peer.id === id && peer.pongs > 0)
    return total && total.roundTripSumMs / total.pongs
  }

  #peerIds(): Set<string> {
    return new Set(this.#counters.totals.flatMap(({ peers }) => peers.map(({ id }) => id)))
  }
}
