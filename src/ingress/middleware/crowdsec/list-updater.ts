// Keeps one ban list up to date.
//
// CrowdSec's own stream of changes has one cursor for each API key, and all nodes share that key. Each
// node would get only the changes that no other has taken. So the list is fetched whole, in two parts.
import { backoffMs } from '#mesh/base/backoff.ts'
import type { Clock } from '#mesh/base/clock.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import type { CrowdSecMiddleware } from '#model/edge/middleware.ts'
import { releaseMemorySoon, threadCpuMs } from '#platform/runtime/idle-memory.ts'
import { waitPeriodMs } from '#wire/tables/route-table.ts'
import { EdgeRequest } from '../../http/message/edge-request.ts'
import { loginUpstreamKey } from '../../upstream/login-servers.ts'
import type { Subrequest, SubrequestSender } from '../middleware-step.ts'
import { AddressTableBuilder, emptyTable, type AddressTable } from './address-table.ts'
import { listKeyOf, type BanList, type BanListPart } from './ban-list.ts'
import { DecisionReader, describeStatus, writeDecisionsRequest } from './local-api.ts'

/** What a `ListUpdater` needs from its worker. */
export interface ListUpdaterDeps {
  readonly clock: Clock
  readonly send: SubrequestSender
  readonly onUpdate: (list: BanList) => void
  /** Gets the CPU time that a part of an answer has taken. */
  readonly onParsed: (cpuMs: number) => void
  /** Whether CrowdSec is a service that has, or is about to have, a task. */
  readonly isExpected: () => boolean
}

type PartName = 'local' | 'bulk'

/** The origins of the decisions that a user's own CrowdSec makes, or that a person has typed. */
const localOrigins = ['crowdsec', 'cscli', 'console']
/** The least time between updates of the bulk. CrowdSec itself gets the community's list every two hours. */
const bulkIntervalMs = 15 * 60_000
/** The least timeout for the bulk, because a small server needs long for 100,000 decisions. */
const bulkTimeoutMs = 120_000
/** The first retry of a part. It is early, because a failure may refuse all clients. */
const retryMs = 1000
const maxLocalRetryMs = 5000
/** The least wait before an inherited list is updated. A new ingress first needs its tunnels. */
const inheritedDelayMs = 2000

const emptyPart: BanListPart = { table: emptyTable, updatedAtMs: null, failure: null }

/** Fetches the bans of a step in the mode `stream`. One worker of a node runs it. */
export class ListUpdater {
  readonly #config: CrowdSecMiddleware
  readonly #deps: ListUpdaterDeps
  readonly #parts: Record<PartName, BanListPart>
  readonly #failures: Record<PartName, number> = { local: 0, bulk: 0 }
  /** Cancels the timer or the request of each part. */
  readonly #cancels = new Map<PartName | 'start', () => void>()
  /** Whether the first list still waits for its bulk. Without that, it would admit most banned clients. */
  #awaitsBulk = false
  /** Whether the last update of the local part got no response at all, as in a restart. */
  #isSilent = false

  /** @param inherited - The list from which it continues. */
  constructor(config: CrowdSecMiddleware, inherited: BanList | undefined, deps: ListUpdaterDeps) {
    this.#config = config
    this.#deps = deps
    this.#parts = { local: inherited?.local ?? emptyPart, bulk: inherited?.bulk ?? emptyPart }

    const { clock } = deps
    for (const name of ['local', 'bulk'] as const) {
      const { updatedAtMs } = this.#parts[name]
      const intervalMs = this.#intervalOf(name)
      const dueInMs = Math.min(intervalMs, (updatedAtMs ?? 0) + intervalMs - clock.nowMs())
      this.#schedule(name, inherited === undefined ? 0 : Math.max(inheritedDelayMs, dueInMs))
    }

    if (inherited !== undefined) return
    this.#awaitsBulk = true
    const stopWaiting = (): void => {
      this.#awaitsBulk = false
      this.#publish()
    }
    this.#cancels.set('start', clock.after(config.timeoutMs, stopWaiting))
  }

  stop(): void {
    for (const cancel of this.#cancels.values()) cancel()
  }

  #intervalOf(name: PartName): number {
    return Math.max(this.#config.intervalMs, name === 'bulk' ? bulkIntervalMs : 0)
  }

  #schedule(name: PartName, delayMs: number): void {
    this.#cancels.set(
      name,
      this.#deps.clock.after(delayMs, () => this.#fetch(name)),
    )
  }

  #fetch(name: PartName): void {
    const config = this.#config
    const { clock, send, onParsed } = this.#deps
    const isLocal = name === 'local'
    const startedAtMs = clock.nowMs()

    // If the options leave no local origin, the request still shows that CrowdSec answers.
    const isWanted = (origin: string): boolean =>
      config.origins.length === 0 || config.origins.includes(origin)
    const builder = new AddressTableBuilder()
    const reader = new DecisionReader(config, ({ value, origin, remainingMs }) => {
      if (isLocal !== localOrigins.includes(origin) || !isWanted(origin)) return
      builder.add(value, Math.ceil((clock.nowMs() + remainingMs) / 1000))
    })

    let failure: string | null = null
    const subrequest: Subrequest = {
      upstream: loginUpstreamKey(config) ?? '',
      purpose: 'the update of the bans',
      timeoutMs: Math.max(config.timeoutMs, isLocal ? 0 : bulkTimeoutMs),
      writeHead: (head) =>
        writeDecisionsRequest(head, config, isLocal ? { origins: localOrigins.join() } : {}),
      onData(text) {
        const beforeMs = threadCpuMs()
        reader.write(text)
        onParsed(threadCpuMs() - beforeMs)
      },
      decide: ({ status }) => {
        if (isLocal) this.#isSilent = false
        if (status === 200) reader.end()
        else failure = describeStatus(status)
        return null
      },
      decideFailure: (reason) => {
        failure = reason
        this.#isSilent ||= isLocal
        return null
      },
    }

    const step = send(subrequest, new EdgeRequest())
    this.#cancels.set(name, () => step.cancel())
    const onFailed = (reason: string): void => this.#onFailed(name, reason)
    step.wait(
      () =>
        failure === null ? this.#onFetched(name, builder.build(), startedAtMs) : onFailed(failure),
      (cause) => onFailed(errorMessage(cause)),
    )
  }

  #onFetched(name: PartName, table: AddressTable, startedAtMs: number): void {
    const wasDown = name === 'local' && this.#failures.local > 0
    this.#failures[name] = 0
    this.#parts[name] = { table, updatedAtMs: startedAtMs, failure: null }
    this.#schedule(name, this.#intervalOf(name))
    // Parsing a community's list leaves the heap about 16 MiB larger.
    if (name === 'bulk') releaseMemorySoon()

    // The bulk has failed for the same cause, and need not wait out its back-off.
    if (wasDown && this.#failures.bulk > 0) {
      this.#cancels.get('bulk')?.()
      this.#schedule('bulk', 0)
    }
    this.#onEnded(name)
  }

  #onFailed(name: PartName, reason: string): void {
    const part = this.#parts[name]
    const sinceMs = part.failure?.sinceMs ?? this.#deps.clock.nowMs()
    this.#parts[name] = { ...part, failure: { sinceMs, reason } }

    const maxRetryMs = Math.min(
      this.#intervalOf(name),
      name === 'local' ? maxLocalRetryMs : Infinity,
    )
    this.#schedule(name, backoffMs(this.#failures[name]++, retryMs, maxRetryMs))
    this.#onEnded(name)
  }

  #onEnded(name: PartName): void {
    if (name === 'bulk') this.#awaitsBulk = false
    this.#publish()
  }

  #publish(): void {
    const { local, bulk } = this.#parts
    if (this.#awaitsBulk || local === emptyPart) return

    const { maxFailures, intervalMs } = this.#config
    const failingMs = local.failure && Math.max(0, this.#deps.clock.nowMs() - local.failure.sinceMs)
    // The last list holds through a restart, for as long as visitors would wait for a site's task.
    const mayBeRestart = this.#isSilent && local.updatedAtMs !== null && this.#deps.isExpected()
    const toleratedMs = Math.max(
      (maxFailures ?? Infinity) * intervalMs,
      mayBeRestart ? waitPeriodMs : 0,
    )
    const isClosed = failingMs !== null && failingMs >= toleratedMs
    this.#deps.onUpdate({ ...listKeyOf(this.#config), local, bulk, isClosed })
  }
}
