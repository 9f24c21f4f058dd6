import { HttpCounters } from '#ingress/stats/counters.ts'
import { TrafficStatsMap } from '#ingress/stats/traffic-stats.ts'
import type { IngressCounts } from '#wire/ingress-counts.ts'

/** The counters of one ingress process, kept with the ingress's own classes. */
export class IngressTotals {
  readonly tasks = new TrafficStatsMap()
  readonly #http = new Map<string, HttpCounters>()

  /** Returns the counters of a listener or edge upstream, or of one of its tasks. */
  http(id: string): HttpCounters {
    const counters = this.#http.get(id) ?? new HttpCounters()
    this.#http.set(id, counters)
    return counters
  }

  /** Counts requests against an upstream and one of its tasks. */
  serve(upstream: string, task: string, count: number, { status = 200, latencyMs = 4 } = {}): void {
    for (const counters of [this.http(upstream), this.http(`${upstream}/${task}`)]) {
      counters.requests += count
      if (status >= 500) counters.errors += count
      for (let done = 0; done < count; done++) counters.recordResponse(status, latencyMs)
    }
  }

  report(): IngressCounts {
    const all = [...this.#http].map(([id, counters]) => counters.snapshot(id))
    const { 3: http = [], 4: httpTasks = [] } = Object.groupBy(
      all,
      ({ id }) => id.split('/').length,
    )
    const httpPorts = http.filter(({ id }) => id.includes('/tcp/'))
    const httpCalls = http.filter(({ id }) => id.includes('/internal/'))
    return {
      ports: [],
      peers: [],
      tasks: this.tasks.counts(),
      http,
      httpTasks,
      httpPorts,
      httpCalls,
    }
  }
}
