import QuickLRU from 'quick-lru'
import type { Clock } from '#mesh/base/clock.ts'
import type { CrowdSecMiddleware, MiddlewareServer } from '#model/edge/middleware.ts'
import type { HttpRoute } from '#model/edge/route-model.ts'
import type { BouncerCount } from '#model/diagnosis/observations.ts'
import { maxBouncers, type BanListKey } from '#wire/crowdsec.ts'
import { loginUpstreamKey } from '../../upstream/login-servers.ts'
import type { RouteIndex } from '../../upstream/route-index.ts'
import type { SubrequestSender } from '../middleware-step.ts'
import { findList, listKeyOf, type BanList } from './ban-list.ts'
import { ListUpdater } from './list-updater.ts'

/** What CrowdSec's bouncer needs from its worker. */
export interface BouncerDeps {
  readonly clock: Clock
  readonly routes: Pick<RouteIndex, 'routeTo'>
  /** Passes new lists to the other workers. Only the one worker that fetches the lists has it. */
  readonly shareBanLists?: ((lists: readonly BanList[]) => void) | undefined
  /** Called for each request to a server of CrowdSec that fails. */
  readonly onBouncerFailure?: (server: string, reason: string) => void
}

/** One worker's counters of a server of CrowdSec. */
export type ServerCounters = { -readonly [Field in keyof BouncerCount]: BouncerCount[Field] }

/** Most answers of the mode `live` that a worker keeps. */
const maxCachedAnswers = 10_000

const serverOf = ({ url }: MiddlewareServer): string => new URL(url).host.slice(-256)

/** The state of one worker's bouncers that outlives a route table: ban lists, cached answers and counters. */
export class BouncerState {
  readonly clock: Clock
  readonly send: SubrequestSender
  /** Whether a client is banned, by the id of a step's list and the client's address. */
  readonly answers = new QuickLRU<string, boolean>({ maxSize: maxCachedAnswers })
  /** The CPU time that this worker has spent on parsing ban lists. */
  parseCpuMs = 0
  readonly #deps: BouncerDeps
  #lists: readonly BanList[] = []
  /** The steps whose lists this node fetches, by the id of the list. */
  #streams = new Map<string, CrowdSecMiddleware>()
  readonly #updaters = new Map<string, ListUpdater>()
  readonly #waiting = new Set<() => void>()
  readonly #counters = new Map<string, ServerCounters>()

  constructor(deps: BouncerDeps, send: SubrequestSender) {
    this.#deps = deps
    this.clock = deps.clock
    this.send = send
  }

  /** Starts and stops the updates of lists, so that they are those of the routes. */
  setRoutes(routes: readonly HttpRoute[]): void {
    const servers = new Set<string>()
    const streams = new Map<string, CrowdSecMiddleware>()
    const seenUrls = new Set<string>()
    for (const { middlewares } of routes) {
      for (const step of middlewares) {
        if (step.kind !== 'crowdsec' && step.kind !== 'appsec') continue
        if (!seenUrls.has(step.url) && URL.canParse(step.url)) servers.add(serverOf(step))
        seenUrls.add(step.url)
        const isStream = step.kind === 'crowdsec' && step.mode === 'stream'
        if (isStream && streams.size < maxBouncers) streams.set(listKeyOf(step).id, step)
      }
    }

    this.#streams = streams
    for (const server of this.#counters.keys()) {
      if (!servers.has(server)) this.#counters.delete(server)
    }
    if (this.#deps.shareBanLists !== undefined) this.#runUpdaters()
    this.#wake()
  }

  /** Takes the lists of the worker that fetches them, or of the previous ingress. */
  setLists(lists: readonly BanList[]): void {
    this.#lists = lists
    this.#wake()
  }

  listOf(key: BanListKey): BanList | undefined {
    return findList(this.#lists, key)
  }

  /** Whether this node fetches a list. It does not if the routes have too many, or no longer have it. */
  isFetched({ id }: BanListKey): boolean {
    return this.#streams.has(id)
  }

  /** Calls `onChanged` whenever a list or the routes change. Returns a function that ends this. */
  watch(onChanged: () => void): () => void {
    this.#waiting.add(onChanged)
    return () => this.#waiting.delete(onChanged)
  }

  countersOf(step: MiddlewareServer): ServerCounters {
    return this.#counters.getOrInsertComputed(serverOf(step), (server) => ({
      server,
      banned: 0,
      blocked: 0,
      unchecked: 0,
      askedAtMs: 0,
      failure: null,
    }))
  }

  /** Records how a request to a server has ended. `failure` is null if the server has answered. */
  recordAnswer(counters: ServerCounters, failure: string | null): void {
    counters.askedAtMs = this.clock.nowMs()
    counters.failure = failure?.slice(0, 256) ?? null
    if (failure !== null) this.#deps.onBouncerFailure?.(counters.server, failure)
  }

  /** Returns the field `bouncers` of the worker's counts, or nothing without a bouncer. */
  counts(): { readonly bouncers?: readonly BouncerCount[] } {
    const counts = new Map<string, BouncerCount>()
    for (const step of this.#streams.values()) this.countersOf(step)
    for (const [server, counters] of this.#counters) counts.set(server, { ...counters })

    for (const step of this.#streams.values()) {
      const list = this.listOf(listKeyOf(step))
      const count = counts.get(serverOf(step))
      if (list === undefined || count === undefined || count.list?.failure) continue
      counts.set(count.server, { ...count, list: describeList(list) })
    }
    return counts.size === 0 ? {} : { bouncers: [...counts.values()].slice(0, maxBouncers) }
  }

  stop(): void {
    for (const updater of this.#updaters.values()) updater.stop()
    this.#updaters.clear()
  }

  #runUpdaters(): void {
    for (const [id, updater] of this.#updaters) {
      if (this.#streams.has(id)) continue
      updater.stop()
      this.#updaters.delete(id)
    }

    const { clock, send } = this
    const onParsed = (cpuMs: number): void => {
      this.parseCpuMs += cpuMs
    }
    for (const [id, step] of this.#streams) {
      const onUpdate = (list: BanList): void => {
        const failure = list.local.failure ?? list.bulk.failure
        if (failure !== null) this.#deps.onBouncerFailure?.(serverOf(step), failure.reason)
        this.#share([list, ...this.#lists.filter((other) => other.id !== id)])
      }
      const isExpected = (): boolean => {
        const state = this.#deps.routes.routeTo(loginUpstreamKey(step) ?? '')?.upstream.readiness
          ?.state
        return state === 'ready' || state === 'starting'
      }
      const deps = { clock, send, onUpdate, onParsed, isExpected }
      this.#updaters.getOrInsertComputed(
        id,
        () => new ListUpdater(step, this.listOf(listKeyOf(step)), deps),
      )
    }
    if (this.#streams.size === 0 && this.#lists.length > 0) this.#share([])
  }

  /** Gives all workers those of `lists` that a route uses. */
  #share(lists: readonly BanList[]): void {
    const used = [...this.#streams.values()].flatMap(
      (step) => findList(lists, listKeyOf(step)) ?? [],
    )
    this.setLists([...new Set(used)])
    this.#deps.shareBanLists?.(this.#lists)
  }

  /** Resumes the waiting requests later, because the worker may be in the middle of a change. */
  #wake(): void {
    if (this.#waiting.size === 0) return
    this.clock.after(0, () => {
      for (const onChanged of this.#waiting) onChanged()
    })
  }
}

function describeList({ local, bulk, isClosed }: BanList): NonNullable<BouncerCount['list']> {
  return {
    size: local.table.size + bulk.table.size,
    failure: (local.failure ?? bulk.failure)?.reason.slice(0, 256) ?? null,
    isClosed,
  }
}
