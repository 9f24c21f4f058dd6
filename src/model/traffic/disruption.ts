// What the stops of a service's tasks have cost its clients. The ingresses of all nodes count it, and a
// deploy reports it. Field names are wire names.

/** The figures of one service for some period. */
export interface Disruption {
  readonly ServiceID: string
  /** The responses that broke off because their task stopped after its drain. */
  readonly CutResponses: number
  /** The WebSockets and event streams that the drain of a last task has closed at once. */
  readonly ClosedStreams: number
  /** The change in the number of responses that draining tasks still have in progress. It may be negative. */
  readonly DrainingResponses: number
  /** The requests and connections that have begun to wait for a task, and those that have ended their wait. */
  readonly BegunWaits: number
  readonly EndedWaits: number
  readonly LongestWaitMs: number
  /** The requests and connections that have failed because no task was ready, after a wait or at once. */
  readonly FailedRequests: number
}

/** An entry of `GET /mesh/disruptions`: the sum over the nodes that have answered. */
export interface ApiDisruption extends Disruption {
  /** Whether a task of the service is still draining or stopping, so that the figures may change. */
  readonly HasStoppingTask: boolean
}

/** The most services in one report. */
export const maxDisruptedServices = 1024

const noFigures = {
  CutResponses: 0,
  ClosedStreams: 0,
  DrainingResponses: 0,
  BegunWaits: 0,
  EndedWaits: 0,
  LongestWaitMs: 0,
  FailedRequests: 0,
}

/** Sums figures by service, in bounded memory. */
export class DisruptionTable {
  readonly #byService = new Map<string, Disruption>()

  get rows(): Disruption[] {
    return [...this.#byService.values()]
  }

  /** Adds figures to those of their service. An absent figure counts as 0. */
  add(row: Pick<Disruption, 'ServiceID'> & Partial<Disruption>): void {
    const { ServiceID } = row
    if (this.#byService.size >= maxDisruptedServices && !this.#byService.has(ServiceID)) return
    const sum = this.#byService.get(ServiceID) ?? noFigures
    const added = { ...noFigures, ...row }
    this.#byService.set(ServiceID, {
      ServiceID,
      CutResponses: sum.CutResponses + added.CutResponses,
      ClosedStreams: sum.ClosedStreams + added.ClosedStreams,
      DrainingResponses: sum.DrainingResponses + added.DrainingResponses,
      BegunWaits: sum.BegunWaits + added.BegunWaits,
      EndedWaits: sum.EndedWaits + added.EndedWaits,
      LongestWaitMs: Math.max(sum.LongestWaitMs, added.LongestWaitMs),
      FailedRequests: sum.FailedRequests + added.FailedRequests,
    })
  }

  /** Empties the table, and returns its rows as a field of `IngressCounts`. */
  take(): { readonly disruptions?: Disruption[] } {
    const disruptions = this.rows
    this.#byService.clear()
    return disruptions.length > 0 ? { disruptions } : {}
  }
}
