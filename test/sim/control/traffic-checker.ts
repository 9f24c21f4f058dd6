// The invariants of canaries, sleep and autoscaling.
import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { rollBack } from '#model/rollback.ts'
import { portClaim, serviceById, servicesOf, type ServiceView } from '#model/service.ts'
import { taskById, tasksOfService } from '#model/task.ts'
import {
  canaryOnTrial,
  isCanaryTask,
  trafficStateOf,
  type CanaryState,
  type DecisionKind,
  type TrafficDecision,
} from '#model/traffic/state.ts'
import type { ListenerConfig } from '#wire/tables/route-table.ts'
import type { ReportViolation } from '../seed-search.ts'
import type { Commit } from './committed-log.ts'
import type { Connectivity } from './connectivity.ts'

interface CheckedWorld {
  readonly nowMs: number
  readonly clock: Clock
  readonly connectivity: Connectivity
  readonly report: ReportViolation
}

/** Each release publishes a port of its own, so the open ports tell which version is in effect. */
export const portOfRelease = (base: number, image: string): number =>
  base + Number(image.split('-')[1])

const clockSkewMs = 1000
/** A leader that waits for a silent node decides this long after the others have reported. */
const reportAgeMs = 3100 + clockSkewMs
/** The autoscaler keeps the highest count of five minutes. */
const scaleDownDelayMs = 290_000

/** Compares the leaders' decisions with what the clients really sent, and with the releases that really ran. */
export class TrafficChecker {
  readonly #world: CheckedWorld
  /** By task id. */
  readonly #images = new Map<string, string>()
  /** By service name: the seconds in which a node got requests. */
  readonly #requests = new Map<string, { readonly node: NodeId; readonly atMs: number }[]>()
  /** By service name. */
  readonly #scaledUpAtMs = new Map<string, number>()
  /** By service name: when a request last found a task. */
  readonly servedAtMs = new Map<string, number>()
  readonly decisions = new Map<DecisionKind, number>()

  constructor(world: CheckedWorld) {
    this.#world = world
  }

  /** A worker does not know the image of another node's task. */
  imageOf(taskId: string): string {
    return this.#images.get(taskId) ?? ''
  }

  onRequests(node: NodeId, service: string, hasTask: boolean): void {
    const { nowMs } = this.#world
    this.#requests.getOrInsert(service, []).push({ node, atMs: nowMs })
    if (hasTask) this.servedAtMs.set(service, nowMs)
  }

  /** While a node sees a canary on trial, it opens no port that only the new version publishes. */
  checkListeners(node: NodeId, catalog: CatalogReader, listeners: readonly ListenerConfig[]): void {
    for (const { serviceId, port, options, endpoints } of listeners) {
      const { Canary } = trafficStateOf(catalog, serviceId)
      if (options.protocol === 'http' || Canary?.StartedAt === undefined) continue
      if (Canary.IsPromoted || Canary.Failure !== undefined) continue
      const isOwnPort = ({ task }: { readonly task: string }): boolean =>
        portOfRelease(0, this.imageOf(task)) === port % 100
      const tried = endpoints.filter(({ isCanary }) => isCanary)
      const stable = endpoints.filter(({ isCanary }) => !isCanary)
      const isCurrent = serviceById(catalog, serviceId)?.updateStatus?.State !== 'rollback_started'
      if (isCurrent && tried.some(isOwnPort) && stable.length > 0 && !stable.some(isOwnPort)) {
        this.#world.report('stable version', `${node} has opened port ${port} of a canary`)
      }
    }
  }

  onCommit({ before, after, transaction }: Commit): void {
    for (const change of transaction.changes) {
      const task = change.kind === 'create' ? taskById(after, change.object.id) : undefined
      if (task !== undefined) this.#images.set(task.id, task.spec.image)
    }
    for (const service of servicesOf(after)) {
      const former = trafficStateOf(before, service.id)
      const state = trafficStateOf(after, service.id)
      const known = former.Decisions?.at(-1)?.Index ?? 0
      for (const decision of state.Decisions?.filter(({ Index }) => Index > known) ?? []) {
        this.#checkDecision(decision, serviceById(before, service.id) ?? service, former.Canary)
      }
      const canary = canaryOnTrial(state, service)
      if (canary === null) continue
      this.#checkWayBack(service, after)
      this.#checkStableTasks(service, canary, { before, after })
      const { Version, Step = 0, IsPromoted, Failure } = former.Canary ?? {}
      const isUndone = canary.Step < Step || IsPromoted || (Failure && !canary.Failure)
      if (Version === canary.Version && isUndone) {
        this.#report('canary steps', service, `${JSON.stringify(former.Canary)} was undone`)
      }
    }
  }

  #checkWayBack(service: ServiceView, catalog: CatalogReader): void {
    const status = { State: 'rollback_started', StartedAt: '', Message: '' } as const
    const request = { id: service.id, catalog, random: new SeededRandom(0), status }
    const result = rollBack(service.body, { ...request, isManual: false })
    if (result.kind === 'refused') return this.#report('way back', service, result.problem)
    for (const { PublishedPort = 0 } of result.body.Endpoint.Ports ?? []) {
      if (catalog.holder(portClaim('tcp', PublishedPort))?.id !== service.id) {
        this.#report('way back', service, `port ${PublishedPort} is not claimed`)
      }
    }
  }

  /** The new version runs only as the canary, and replaces no task of the stable one. */
  #checkStableTasks(
    service: ServiceView,
    canary: CanaryState,
    { before, after }: Pick<Commit, 'before' | 'after'>,
  ): void {
    const stableImage = service.stable?.template.image
    for (const task of tasksOfService(after, service.id)) {
      if (isCanaryTask(task, canary)) continue
      const former = taskById(before, task.id)
      const isReplaced = former?.isRunnable === true && task.stopCause === 'updated'
      if (
        former === undefined
          ? task.spec.image !== stableImage
          : isReplaced && task.spec.image === stableImage
      ) {
        this.#report('stable version', service, `task ${task.id} with ${task.spec.image}`)
      }
    }
  }

  #checkDecision(
    { Kind, Text, At }: TrafficDecision,
    service: ServiceView,
    canary?: CanaryState,
  ): void {
    const { nowMs, clock, connectivity } = this.#world
    const { name, template, mesh } = service
    this.decisions.set(Kind, (this.decisions.get(Kind) ?? 0) + 1)
    // The decision may be about a canary that a later deployment has replaced.
    const image = canary?.Version === service.updateVersion ? template.image : ''
    if (Kind === 'canary-promoted' && image.startsWith('bad') && !Text.includes('saw no traffic')) {
      this.#report('verdicts', service, `${image}: ${Text}`)
    }
    if (Kind === 'canary-failed' && image.startsWith('good') && !/\btask \w+ /.test(Text)) {
      this.#report('verdicts', service, `${image}: ${Text}`)
    }
    if (Kind === 'scale-up') this.#scaledUpAtMs.set(name, nowMs)
    const sinceScaleUpMs = nowMs - (this.#scaledUpAtMs.get(name) ?? -Infinity)
    if (Kind === 'scale-down' && sinceScaleUpMs < scaleDownDelayMs) {
      this.#report('autoscaling', service, `${Text}, ${sinceScaleUpMs} ms after a scale-up`)
    }
    if (Kind !== 'sleep') return
    const decidedAtMs = nowMs - (clock.nowMs() - Date.parse(At))
    const idleSinceMs = decidedAtMs - (mesh.traffic.sleep?.idleMs ?? 0) + clockSkewMs
    // The figures of a node that crashes or is cut off are lost.
    const used = this.#requests
      .get(name)
      ?.find(
        ({ node, atMs }) =>
          atMs > idleSinceMs &&
          atMs < decidedAtMs - reportAgeMs &&
          connectivity.lastDisconnectedMs(node) < atMs,
      )
    if (used) this.#report('sleep', service, `${used.node} had requests at ${used.atMs} ms`)
  }

  #report(rule: string, { name }: ServiceView, detail: string): void {
    this.#world.report(rule, `${name}: ${detail}`)
  }
}
