import type { NodeId } from '#mesh/base/ids.ts'
import type { Revision } from '#mesh/base/revision.ts'
import type { ObjectRef } from '#mesh/catalog/types.ts'
import { doctorContextOf, type ServiceContext } from '#manager/health/service-rules.ts'
import type { ClusterSummary, ServiceSummary, WatchEvent } from '#model/cluster/watch.ts'
import { rowOf } from '#model/kinds.ts'
import { networksOf } from '#model/network.ts'
import type { ClusterView, ObservedKey } from '#model/observed.ts'
import { releaseById, releaseKind } from '#model/releases/release.ts'
import { servicesInStack, serviceView } from '#model/service.ts'
import { taskView } from '#model/task.ts'
import { summarizeNetwork, summarizeNode, summarizeService, summarizeTask } from './summaries.ts'
import { trafficKind } from '#model/traffic/state.ts'

/** The state from which an event is rendered. */
export interface WatchInput {
  readonly view: ClusterView
  readonly leader: NodeId | null
  readonly cluster: ClusterSummary
  readonly nowMs: number
}

/** One event, whose objects are rendered as they are read. */
export interface PendingEvent {
  readonly name: 'snapshot' | 'delta'
  /**
   * The event's content, as pairs of a field and the JSON of one of its values, grouped by field. A
   * null in place of JSON only gives the reader a chance to yield.
   */
  readonly items: Iterable<readonly [field: keyof WatchEvent, json: string | null]>
}

/** The ids of the objects that may have changed. Nodes and networks are few, so all are compared. */
interface Candidates {
  readonly services: Set<string>
  readonly tasks: Set<string>
  readonly removed: Set<string>
  hasNodes: boolean
  hasNetworks: boolean
}

/** How often a service is judged without any change, if time alone can change its state. */
const rejudgeAfterMs = 5000

/** Whether a service can recover, or become late, without a change. */
const dependsOnTime = ({ Health, Job, CrashedTasks }: ServiceSummary): boolean =>
  (Health.Level !== 'ok' && Health.Level !== 'idle') ||
  Job?.NextExecution !== undefined ||
  CrashedTasks !== undefined

/** Remembers what one client of `GET /mesh/watch` has received, and computes its next event. It omits one-offs. */
export class WatchCursor {
  /** Id → the JSON that was sent, for all objects but tasks. */
  readonly #sent = new Map<string, string>()
  /** Task id → service id, so that a removed task changes the counts of its service. */
  readonly #serviceOfTask = new Map<string, string>()
  /** Service id → when it was judged, for the services whose state can change by time alone. */
  readonly #judgedAtMs = new Map<string, number>()
  #catalog: Revision<ObjectRef> | undefined
  #observed: Revision<ObservedKey> | undefined
  #leader: NodeId | null = null

  /**
   * Returns the changes since the last call, or a snapshot if they are not known. Its items must be
   * read before the next call. The view may change meanwhile; the next call then covers that.
   */
  advance(input: WatchInput): PendingEvent {
    const { catalog, observed } = input.view
    const refs = catalog.revision.since(this.#catalog)
    const keys = observed.revision?.since(this.#observed) ?? null
    const hasNewLeader = input.leader !== this.#leader
    this.#catalog = catalog.revision
    this.#observed = observed.revision
    this.#leader = input.leader
    if (refs !== null && keys !== null) {
      const candidates = candidatesOf(input.view, refs, keys)
      candidates.hasNodes ||= hasNewLeader
      return { name: 'delta', items: this.#render(input, candidates) }
    }
    this.#sent.clear()
    this.#serviceOfTask.clear()
    const tasks = new Set(catalog.list('task').map(({ id }) => id))
    const services = new Set(catalog.list('service').map(({ id }) => id))
    const all = { services, tasks, removed: new Set<string>(), hasNodes: true, hasNetworks: true }
    return { name: 'snapshot', items: this.#render(input, all) }
  }

  *#render(
    { view, leader, cluster, nowMs }: WatchInput,
    candidates: Candidates,
  ): PendingEvent['items'] {
    const { catalog } = view
    const { services, tasks, removed } = candidates
    yield ['Cluster', this.#ifChanged(cluster)]

    let hasChangedNode = false
    if (candidates.hasNodes) {
      const nodes = [...catalog.list('node')]
      for (const node of nodes) {
        const json = this.#ifChanged(summarizeNode(node, view, leader))
        hasChangedNode ||= json !== null
        yield ['Nodes', json]
      }
    }
    // The tasks of a node that is down do not count as running.
    if (hasChangedNode) for (const { id } of catalog.list('service')) services.add(id)

    if (candidates.hasNetworks) {
      for (const network of networksOf(catalog)) {
        if (!network.isIngress) yield ['Networks', this.#ifChanged(summarizeNetwork(network, view))]
      }
    }

    for (const id of tasks) {
      const object = catalog.get('task', id)
      if (object === undefined || taskView(object).body.OneOff) continue
      const task = summarizeTask(object, view)
      this.#serviceOfTask.set(id, task.ServiceID)
      services.add(task.ServiceID)
      yield ['Tasks', JSON.stringify(task)]
    }

    for (const id of removed) {
      const service = this.#serviceOfTask.get(id)
      if (service !== undefined) services.add(service)
      const wasSent = this.#serviceOfTask.delete(id) || this.#sent.delete(id)
      if (wasSent) yield ['Removed', JSON.stringify(id)]
    }

    for (const [id, atMs] of this.#judgedAtMs) {
      if (Math.abs(nowMs - atMs) >= rejudgeAfterMs) services.add(id)
    }
    let context: ServiceContext | undefined
    for (const id of services) {
      this.#judgedAtMs.delete(id)
      const object = catalog.get('service', id)
      if (object === undefined || serviceView(object).body.OneOff) continue
      context ??= doctorContextOf(view, nowMs)
      const steps = summarizeService(object, context)
      let step = steps.next()
      for (; step.done !== true; step = steps.next()) yield ['Services', null]
      if (dependsOnTime(step.value)) this.#judgedAtMs.set(id, nowMs)
      yield ['Services', this.#ifChanged(step.value)]
    }
  }

  #ifChanged(summary: { readonly ID: string }): string | null {
    const json = JSON.stringify(summary)
    if (this.#sent.get(summary.ID) === json) return null
    this.#sent.set(summary.ID, json)
    return json
  }
}

function candidatesOf(
  { catalog }: ClusterView,
  refs: readonly ObjectRef[],
  keys: readonly ObservedKey[],
): Candidates {
  const found: Candidates = {
    services: new Set(),
    tasks: new Set(),
    removed: new Set(),
    hasNodes: false,
    hasNetworks: false,
  }
  for (const { kind, id } of refs) {
    if (kind === trafficKind) found.services.add(id)
    if (kind === releaseKind) {
      const stack = releaseById(catalog, id)?.Stack
      for (const service of stack ? servicesInStack(catalog, stack) : []) {
        found.services.add(service.id)
      }
    }
    const field = rowOf(kind)?.watch ?? 'unwatched'
    if (field === 'unwatched') continue
    if (catalog.get(kind, id) === undefined) found.removed.add(id)
    else if (field === 'Tasks') found.tasks.add(id)
    else if (field === 'Services') found.services.add(id)
    else if (field === 'Nodes') found.hasNodes = true
    else found.hasNetworks = true
  }
  for (const key of keys) {
    if (key.map === 'tasks') found.tasks.add(key.id)
    else found.hasNodes = found.hasNetworks = true
  }
  return found
}
