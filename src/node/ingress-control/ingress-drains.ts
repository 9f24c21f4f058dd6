import type { Clock } from '#mesh/base/clock.ts'
import type { DriverDeps, Log } from '#mesh/base/log.ts'
import type { DrainCount, DrainCounts } from '#wire/ingress-counts.ts'
import { othersId } from '#wire/ingress-series.ts'

interface Drain {
  readonly task: string
  /** The drain deadline has passed. */
  isOverdue: boolean
  /** The last count from each source. A source reports once every node has dropped the task. */
  readonly open: Map<object, number>
  readonly count: DrainCount
  readonly end: () => void
}

/** The task to drain, and the service under which the drain is counted. */
export interface DrainTarget {
  readonly task: string
  readonly serviceId: string
}

/** Cardinality limit. Services beyond it are counted together under `othersId`. */
const maxServices = 256
/** After its deadline and this time, a drain ends even if an ingress has not reported. */
export const maxReportDelayMs = 120_000

/**
 * Tracks this node's draining tasks. A task may stop only after every node has dropped it from its
 * routes, and its connections have closed or its deadline has passed.
 */
export class IngressDrains {
  readonly #clock: Clock
  readonly #log: Log
  readonly #drains = new Set<Drain>()
  readonly #sources = new Set<object>()
  readonly #counts = new Map<string, DrainCount>()

  constructor({ clock, log }: DriverDeps) {
    this.#log = log
    this.#clock = clock
  }

  get counts(): DrainCounts {
    return { inProgress: this.#drains.size, byService: this.#counts }
  }

  get tasks(): readonly string[] {
    return [...this.#drains].map((drain) => drain.task)
  }

  /**
   * Starts to track the drain of a task. Resolves once every node has dropped the task, and either
   * its last connection has closed or `deadlineMs` has passed. The deadline does not cut the first
   * wait short; the ingress limits that.
   */
  begin({ task, serviceId }: DrainTarget, deadlineMs: number): Promise<void> {
    const count = this.#countOf(serviceId)
    count.started += 1
    const { promise, resolve } = Promise.withResolvers<void>()
    const drain: Drain = {
      task,
      isOverdue: false,
      open: new Map(),
      count,
      end: () => {
        cancel()
        cancelLimit()
        this.#drains.delete(drain)
        resolve()
      },
    }
    const cancel = this.#clock.after(deadlineMs, () => {
      drain.isOverdue = true
      this.#endIfDue(drain)
    })
    const cancelLimit = this.#clock.after(deadlineMs + maxReportDelayMs, () => endOverdue(drain))
    this.#drains.add(drain)
    return promise
  }

  /** Adds an ingress process whose connections count. After an upgrade there are several. */
  addSource(source: object): void {
    this.#sources.add(source)
  }

  /** Removes an ingress process that is gone, and its connections with it. */
  removeSource(source: object): void {
    this.#sources.delete(source)
    for (const drain of this.#drains) this.#endIfDue(drain)
  }

  /**
   * Handles an ingress's connection count, which it sends only after every node has dropped the
   * task.
   */
  reportOpenConnections(source: object, task: string, open: number): void {
    for (const drain of this.#drains) {
      if (drain.task !== task) continue
      drain.open.set(source, open)
      this.#endIfDue(drain)
    }
  }

  #endIfDue(drain: Drain): void {
    const counts = [...this.#sources].map((source) => drain.open.get(source))
    if (counts.includes(undefined)) return
    if (counts.every((open) => open === 0)) drain.end()
    else if (drain.isOverdue) {
      const open = counts.reduce((sum: number, count = 0) => sum + count, 0)
      const fields = {
        task: drain.task,
        open,
        try: 'give them more time with the label mesh.drain',
      }
      this.#log.warn(fields, 'connections have outlasted the drain, and end with their task')
      endOverdue(drain)
    }
  }

  #countOf(serviceId: string): DrainCount {
    const hasOwnCount = this.#counts.has(serviceId) || this.#counts.size < maxServices
    const id = hasOwnCount ? serviceId : othersId
    return this.#counts.getOrInsert(id, { started: 0, overdue: 0 })
  }

  /** Ends all drains, because the daemon stops. */
  endAll(): void {
    for (const drain of this.#drains) drain.end()
  }
}

function endOverdue(drain: Drain): void {
  drain.count.overdue += 1
  drain.end()
}
