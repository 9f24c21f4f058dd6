import type { ApiNode, ApiService } from '#model/responses/objects.ts'
import { sleep } from '../daemon.ts'
import type { SwarmApi } from './swarm-api.ts'
import {
  isChanging,
  asSwarmWouldShow,
  takeSnapshot,
  type ServiceSnapshot,
  type Precision,
} from './swarm-snapshot.ts'
import { specOf, type ServiceOptions } from './swarm-spec.ts'

/** One of the two clusters that are compared. */
export interface ComparedCluster {
  readonly name: 'swarm' | 'mesh'
  /** The API of its manager, which no scenario stops. */
  readonly api: SwarmApi
  readonly machines: Readonly<Record<string, SwarmMachine>>
}

/** Controls the machine of one node. */
export interface SwarmMachine {
  /** Kills the node and its tasks without a graceful shutdown. */
  kill(): Promise<void>
  restart(): Promise<void>
}

/** A sequence of operations on one service, with snapshots to compare. */
export interface ServiceScenario {
  readonly name: string
  readonly precision?: Precision
  readonly run: (fixture: SwarmFixture) => Promise<void>
}

/** Snapshots by name. */
export type ServiceSnapshots = Readonly<Record<string, ServiceSnapshot>>

const pollMs = 400
const stableTimeoutMs = 120_000
/** Background activity, such as the next attempt to schedule a task, shows within this time. */
const quietMs = 2_400

/** Operates one service on one of the two clusters, and records snapshots of it. */
export class SwarmFixture {
  readonly #side: ComparedCluster
  readonly #service: string
  readonly #precision: Precision
  readonly #snapshots: Record<string, ServiceSnapshot> = {}
  #options: ServiceOptions = {}

  constructor(side: ComparedCluster, service: string, precision: Precision = {}) {
    this.#side = side
    this.#service = service
    this.#precision = precision
  }

  get snapshots(): ServiceSnapshots {
    return this.#snapshots
  }

  async create(options: ServiceOptions): Promise<void> {
    this.#options = options
    await this.#side.api.createService(specOf(this.#service, options))
  }

  /** Updates the service. Options that `change` omits keep their values. */
  async update(change: ServiceOptions): Promise<void> {
    this.#options = { ...this.#options, ...change }
    const spec = specOf(this.#service, this.#options)
    await this.#side.api.updateService(await this.#inspect(), spec)
  }

  async rollBack(): Promise<void> {
    await this.#side.api.rollBackService(await this.#inspect())
  }

  /**
   * Waits until the service is stable, and records a snapshot under `name`.
   *
   * @param options - `orAfterMs` takes the snapshot anyway after this time, for a cluster that
   *   may never become stable.
   */
  async snapshot(name: string, { orAfterMs = Infinity } = {}): Promise<void> {
    const startedMs = performance.now()
    let quietSinceMs = startedMs
    let last = ''
    for (;;) {
      const { snapshot, isQuiet } = await this.#poll()
      const nowMs = performance.now()
      const json = JSON.stringify(snapshot)
      if (json !== last || !isQuiet) quietSinceMs = nowMs
      last = json
      if (nowMs - quietSinceMs > quietMs || nowMs - startedMs > orAfterMs) {
        this.#snapshots[name] = snapshot
        return
      }
      if (nowMs - startedMs > stableTimeoutMs) throw this.#timeoutError(`quiet (${name})`, json)
      await sleep(pollMs)
    }
  }

  async until(what: string, predicate: (snapshot: ServiceSnapshot) => boolean): Promise<void> {
    const deadline = performance.now() + stableTimeoutMs
    for (;;) {
      const { snapshot } = await this.#poll()
      if (predicate(snapshot)) return
      if (performance.now() > deadline) throw this.#timeoutError(what, JSON.stringify(snapshot))
      await sleep(pollMs)
    }
  }

  async remove(): Promise<void> {
    await this.#side.api.removeService(this.#service)
  }

  #inspect(): Promise<ApiService> {
    return this.#side.api.service(this.#service)
  }

  async #poll(): Promise<{ readonly snapshot: ServiceSnapshot; readonly isQuiet: boolean }> {
    const { api } = this.#side
    const service = await this.#inspect()
    const tasks = (await api.tasksOf(service.ID)).map(asSwarmWouldShow)
    const responses = { service, tasks, nodes: await api.nodes() }
    return { snapshot: takeSnapshot(responses, this.#precision), isQuiet: !isChanging(responses) }
  }

  #timeoutError(what: string, json: string): Error {
    return new Error(`${this.#side.name}: ${this.#service} is not ${what}: ${json}`)
  }
}

/** The fields of a node's spec that scenarios change. */
export interface NodeSpecChange {
  readonly labels?: Readonly<Record<string, string>>
  readonly availability?: 'active' | 'pause' | 'drain'
}

/** Updates, kills and restarts the nodes of one cluster by hostname. */
export class NodeController {
  readonly #side: ComparedCluster

  constructor(side: ComparedCluster) {
    this.#side = side
  }

  async update(name: string, { labels, availability }: NodeSpecChange): Promise<void> {
    const node = await this.#node(name)
    const Labels = labels ?? node.Spec.Labels ?? {}
    const Availability = availability ?? node.Spec.Availability
    await this.#side.api.updateNode(node, { ...node.Spec, Labels, Availability })
  }

  async kill(name: string): Promise<void> {
    await this.#side.machines[name]?.kill()
    await this.#until(name, 'down')
  }

  async restart(name: string): Promise<void> {
    await this.#side.machines[name]?.restart()
    await this.#until(name, 'ready')
  }

  async #until(name: string, state: string): Promise<void> {
    const deadline = performance.now() + stableTimeoutMs
    while ((await this.#node(name)).Status.State !== state) {
      if (performance.now() > deadline) {
        throw new Error(`${this.#side.name}: ${name} is not ${state}`)
      }
      await sleep(pollMs)
    }
  }

  async #node(name: string): Promise<ApiNode> {
    const nodes = await this.#side.api.nodes()
    const node = nodes.find(({ Description }) => Description.Hostname === name)
    if (node === undefined) throw new Error(`${this.#side.name} has no node ${name}`)
    return node
  }
}
