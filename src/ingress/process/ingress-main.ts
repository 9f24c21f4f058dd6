import { isIPv6 } from 'node:net'
import { unreachable } from '../../../mesh/base/assert.ts'
import type { Clock } from '../../../mesh/base/clock.ts'
import type { Log, LogFields } from '../../../mesh/base/log.ts'
import { applyRouteDelta } from '../../routing/route-delta.ts'
import type { ListenerConfig, RouteTable } from '../../routing/route-table.ts'
import {
  defaultShutdownTimeoutMs,
  type FromIngress,
  type ToIngress,
} from '../../wire/ingress-message.ts'
import type { StartupSettings } from '../../wire/ingress-settings.ts'
import type { ControlServer } from './control-server.ts'
import { WorkerPool, type WorkerEvents, type WorkerHandle } from './worker-pool.ts'
import type { AccessBatch } from '../http/access-log.ts'
import { dataPathAddress, bindAddressesOf, formatPort } from '../listener/bind-address.ts'
import { BindManager, type BindProbe } from '../listener/bind-manager.ts'
import type { RoutesMessage } from './worker-message.ts'

export interface IngressMainOptions {
  readonly listenAddress: string
  readonly dataPathPort: number
  readonly workers: number
  /** As they were asked for. */
  readonly settings: StartupSettings
  readonly version: string
  /** What the workers speak to the kernel through, and why, for people. */
  readonly engine: string
}

export interface IngressMainDeps {
  readonly tryPlace: BindProbe
  /** All addresses of this machine, now. */
  readonly localAddresses: () => readonly string[]
  readonly clock: Clock
  readonly log: Log
  /** Never rejects; lines that nobody takes are lost. */
  readonly accessLog: (lines: readonly LogFields[]) => Promise<void>
  readonly pid: number
  readonly spawn: (events: WorkerEvents) => WorkerHandle
  /** A thread has loaded all that it needs: `serve` would open ports at once. */
  readonly onLoaded: () => void
  /** Nothing is left to do. */
  readonly onFinished: () => void
}

/** Without a meshd for this long, nobody will come back for this ingress. */
export const aloneLimitMs = 600_000
const countersPeriodMs = 1000
/** Node reports no change of addresses, and UDP needs a socket on each, such as a floating one. */
const addressesPeriodMs = 1000

/**
 * The main thread: takes meshd's word to the workers and theirs back, and keeps the ports, from
 * `serve` on. When meshd goes away everything carries on as it last said.
 */
export class IngressMain {
  readonly #options: IngressMainOptions
  readonly #deps: IngressMainDeps
  readonly #crew: WorkerPool
  readonly #keeper: BindManager
  #control: ControlServer | null = null
  #cancelAlone = (): void => {}
  #cancelFinish = (): void => {}
  #table: RouteTable | null = null
  readonly #endTimers: (() => void)[] = []
  #toldPlaces = ''
  #localAddresses: readonly string[] = []
  /** Listeners that a worker could not set up, by port name. Each is tried again when it changes. */
  readonly #setupErrors = new Map<string, { readonly config: string; readonly error: string }>()
  #engine: string
  #isFinishing = false
  #isFinished = false

  constructor(options: IngressMainOptions, deps: IngressMainDeps) {
    this.#options = options
    this.#deps = deps
    this.#engine = options.engine
    const { tryPlace, clock, log, spawn } = deps
    this.#keeper = new BindManager({
      probe: tryPlace,
      clock,
      log,
      isRequiredHost: (host) =>
        [options.listenAddress, options.settings.publishAddr, '::'].includes(host),
      serviceOf: ({ protocol, port }) =>
        this.#table?.listeners.find((each) => each.port === port && each.protocol === protocol)
          ?.serviceName,
      onChanged: (change) => this.#crew.changePlaces(change),
      onConflicts: (ports) => this.#tellConflicts(ports),
    })
    this.#crew = new WorkerPool({
      size: options.workers,
      clock,
      log,
      spawn,
      listener: {
        onLoaded: (refusal) => this.#loaded(refusal),
        onApplied: (version) => this.#tell({ kind: 'applied', version }),
        onListenFailed: (place, code) => this.#keeper.reportListenFailure(place, code),
        onListenerFailed: (listener, error) => {
          this.#setupErrors.set(formatPort(listener), { config: configOf(listener), error })
          this.#want()
        },
        onPeerStatus: (node, answers) => this.#tell({ kind: 'peer-status', node, answers }),
        onOpenConnections: (task, open) => this.#tell({ kind: 'open-connections', task, open }),
        onAccess: (batch) => this.#writeAccess(batch),
        onWarning: (message, facts) => {
          log.warn(facts, message)
          this.#tell({ kind: 'warning', message, facts })
        },
        onFinished: () => this.#end(),
      },
    })
  }

  /** Until now it was a spare: it had its code in memory and touched nothing. */
  serve(control: ControlServer): void {
    const { clock } = this.#deps
    this.#control = control
    this.#want()
    this.#crew.complete()
    this.#cancelAlone = this.#endWhenAlone()
    this.#endTimers.push(
      clock.every(countersPeriodMs, () => {
        this.#tell({ kind: 'counters', counts: this.#crew.counts() })
        this.#tellPlaces()
      }),
      clock.every(addressesPeriodMs, () => {
        if (this.#deps.localAddresses().join() !== this.#localAddresses.join()) this.#want()
      }),
    )
  }

  receive(message: ToIngress): void {
    switch (message.kind) {
      case 'hello':
        return this.#greet()
      case 'identity':
        return this.#crew.setIdentity(message.identity)
      case 'routes':
        return this.#setRoutes(message.table, message)
      case 'routes-changed':
        return this.#setRoutes(applyRouteDelta(this.#table, message.change), message)
      case 'drain':
        return this.#crew.drain(message.task)
      case 'shutdown':
        if (message.graceful) this.finish('meshd said so', message.limitMs)
        else this.#end()
        return
      default:
        return unreachable(message)
    }
  }

  /** The routes in use; null before the first table. */
  get table(): RouteTable | null {
    return this.#table
  }

  /** Nobody leads: the last table stays, for ten minutes. */
  alone(): void {
    if (this.#isFinishing) return
    this.#deps.log.warn({}, 'meshd is gone; carrying on with the last routes')
    this.#cancelAlone()
    this.#cancelAlone = this.#endWhenAlone()
  }

  /** Accepts nothing more, and ends with its last connection or after `limitMs`: the last word counts. */
  finish(because: string, limitMs = defaultShutdownTimeoutMs): void {
    this.#cancelFinish()
    this.#cancelFinish = this.#deps.clock.after(limitMs, () => this.#end())
    if (this.#isFinishing) return
    this.#isFinishing = true
    this.#deps.log.info({ because }, 'ingress ends once its connections have')
    this.#cancelAlone()
    // The daemon starts the successor on `stopping`, so the socket's path must be free by then.
    this.#control?.stopListening()
    this.#tell({ kind: 'stopping' })
    this.#keeper.stop()
    this.#crew.finish()
  }

  #setRoutes(table: RouteTable, message: RoutesMessage): void {
    this.#table = table
    this.#crew.setRoutes(table, message)
    this.#want()
  }

  #greet(): void {
    this.#cancelAlone()
    this.#tellReady()
    this.#tell({ kind: 'applied', version: this.#crew.applied })
    this.#toldPlaces = ''
    this.#tellConflicts(this.#keeper.conflicts)
    for (const [node, answers] of this.#crew.peerStatus) {
      this.#tell({ kind: 'peer-status', node, answers })
    }
  }

  #tellReady(): void {
    const { version, settings } = this.#options
    this.#tell({ kind: 'ready', version, pid: this.#deps.pid, engine: this.#engine, settings })
  }

  #loaded(refusal: string | null): void {
    const { engine } = this.#options
    const instead = refusal === null ? '' : `; node where a worker got no ring: ${refusal}`
    this.#engineIs(engine + instead)
    this.#deps.onLoaded()
  }

  #engineIs(engine: string): void {
    if (engine === this.#engine) return
    this.#engine = engine
    this.#deps.log.warn(
      { engine },
      'workers speak to the kernel through something else than before',
    )
    this.#tellReady()
  }

  /** The data path stays where it is, also without any published port. */
  #want(): void {
    if (this.#isFinishing) return
    const local = this.#deps.localAddresses()
    this.#localAddresses = local
    const { publishAddr } = this.#options.settings
    // On a machine with IPv6, clients of both kinds come in through one listener.
    const isDualStack = publishAddr === '0.0.0.0' && local.some(isIPv6)
    const listen = isDualStack ? '::' : publishAddr
    const listeners = this.#withSetupErrors(this.#table?.listeners ?? [])
    const valid = listeners.filter(({ error }) => error === undefined)
    const invalid = listeners.filter(({ error }) => error !== undefined)
    const published = bindAddressesOf(valid, { listen, local })
    this.#keeper.setDesired([dataPathAddress(this.#options), ...published], invalid)
  }

  /** Adds the errors that workers reported, and forgets those of listeners that have changed. */
  #withSetupErrors(listeners: readonly ListenerConfig[]): readonly ListenerConfig[] {
    if (this.#setupErrors.size === 0) return listeners
    const known = new Map(this.#setupErrors)
    this.#setupErrors.clear()
    return listeners.map((listener) => {
      const failed = known.get(formatPort(listener))
      if (failed === undefined || failed.config !== configOf(listener)) return listener
      this.#setupErrors.set(formatPort(listener), failed)
      return { ...listener, error: failed.error }
    })
  }

  #tellConflicts(ports: readonly string[]): void {
    this.#tellPlaces()
    this.#tell({ kind: 'port-conflicts', ports })
  }

  /** Ports open and close in crowds: each change by itself would tell of all the others again. */
  #tellPlaces(): void {
    const places = this.#keeper.states
    const told = JSON.stringify(places)
    if (told === this.#toldPlaces) return
    this.#toldPlaces = told
    this.#tell({ kind: 'places', places })
  }

  #writeAccess({ lines, dropped }: AccessBatch): Promise<void> {
    if (dropped > 0) this.#deps.log.warn({ dropped }, 'lines of the access log found no room')
    const readable = lines.map(({ startedAtMs, ...line }) => ({
      startedAt: new Date(startedAtMs).toISOString(),
      ...line,
    }))
    return this.#deps.accessLog(readable)
  }

  #endWhenAlone(): () => void {
    return this.#deps.clock.after(aloneLimitMs, () => this.finish('alone for ten minutes'))
  }

  #tell(message: FromIngress): void {
    this.#control?.send(message)
  }

  #end(): void {
    if (this.#isFinished) return
    this.#isFinished = true
    for (const end of this.#endTimers) end()
    this.#cancelAlone()
    this.#cancelFinish()
    this.#keeper.stop()
    this.#crew.terminate()
    this.#deps.onFinished()
  }
}

const configOf = ({ serviceId, options }: ListenerConfig): string =>
  JSON.stringify([serviceId, options])
