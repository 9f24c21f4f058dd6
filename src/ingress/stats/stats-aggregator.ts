import type { RouteTable } from '../../routing/route-table.ts'
import {
  maxSeries,
  listenerKey,
  listenerTaskKey,
  type IngressCounts,
} from '../../wire/ingress-counts.ts'
import { CardinalityLimiter } from './cardinality-limiter.ts'
import { closedCounts, sumById, type Counted } from './sum-counts.ts'

/** Sums what the workers report, those that died included. */
export class StatsAggregator {
  readonly #ports = new Ledger<IngressCounts['ports'][number]>(maxSeries.ports)
  readonly #tasks = new Ledger<IngressCounts['tasks'][number]>(maxSeries.tasks)
  readonly #http = new Ledger<IngressCounts['http'][number]>(maxSeries.http)
  readonly #httpTasks = new Ledger<IngressCounts['httpTasks'][number]>(maxSeries.httpTasks)
  readonly #peers = new Ledger<IngressCounts['peers'][number]>(maxSeries.peers)

  readonly #ledgers = [this.#ports, this.#tasks, this.#http, this.#httpTasks, this.#peers]

  report(worker: object, counts: IngressCounts): void {
    this.#ports.report(worker, counts.ports)
    this.#tasks.report(worker, counts.tasks)
    this.#http.report(worker, counts.http)
    this.#httpTasks.report(worker, counts.httpTasks)
    this.#peers.report(worker, counts.peers)
  }

  /** The worker is gone, with all its connections; what it has carried still counts. */
  retire(worker: object): void {
    for (const ledger of this.#ledgers) ledger.retire(worker)
  }

  /** What the dead have counted is forgotten with what they served, not with the last who knew it. */
  setRoutes(table: RouteTable): void {
    if (this.#ledgers.every((ledger) => !ledger.hasRetired)) return
    const served = idsIn(table)
    for (const ledger of this.#ledgers) ledger.keepOnly(served)
  }

  sum(): IngressCounts {
    return {
      ports: this.#ports.sum(),
      tasks: this.#tasks.sum(),
      http: this.#http.sum(),
      httpTasks: this.#httpTasks.sum(),
      peers: this.#peers.sum(),
    }
  }
}

function idsIn({ listeners, localTasks, peers }: RouteTable): Set<string> {
  return new Set([
    ...listeners.flatMap((listener) => [
      listenerKey(listener),
      ...listener.endpoints.map(({ task }) => listenerTaskKey(listener, task)),
    ]),
    ...localTasks.map(({ task }) => task),
    ...peers.map(({ node }) => node),
  ])
}

/** Of one kind of count. */
class Ledger<Count extends Counted> {
  readonly #reports = new Map<object, readonly Count[]>()
  readonly #few: CardinalityLimiter<Count>
  #retired: readonly Count[] = []

  constructor(limit: number) {
    this.#few = new CardinalityLimiter(limit)
  }

  report(worker: object, counts: readonly Count[]): void {
    this.#reports.set(worker, counts)
  }

  retire(worker: object): void {
    const last = this.#reports.get(worker) ?? []
    this.#reports.delete(worker)
    this.#retired = sumById([...this.#retired, ...last.map(closedCounts)])
  }

  get hasRetired(): boolean {
    return this.#retired.length > 0
  }

  keepOnly(served: ReadonlySet<string>): void {
    this.#retired = this.#retired.filter(({ id }) => served.has(id))
  }

  sum(): Count[] {
    return this.#few.tell(sumById([...[...this.#reports.values()].flat(), ...this.#retired]))
  }
}
