import type { NodeId } from '../../../mesh/base/ids.ts'
import type { Handoff } from '../../io/node/node-listeners.ts'
import type { Engine } from '../../io/engine.ts'
import type { AccessBatch } from '../http/access-log.ts'
import type { BindAddress, BindChange } from '../listener/bind-address.ts'
import type { ListenerConfig } from '../../routing/route-table.ts'
import type { IngressCounts } from '../../wire/ingress-counts.ts'
import type { WarningFields, ToIngress, TunnelIdentity } from '../../wire/ingress-message.ts'

/** Passed on as meshd said it. */
export type RoutesMessage = Extract<ToIngress, { kind: 'routes' | 'routes-changed' }>

/** What the main thread says to a worker. */
export type ToWorker =
  | { readonly kind: 'identity'; readonly identity: TunnelIdentity }
  | RoutesMessage
  /** Where it is free to listen: for published ports, and for the data path. */
  | ({ readonly kind: 'ports' } & BindChange)
  | { readonly kind: 'drain'; readonly task: string }
  /** Accept nothing more; say `finished` once the last connection is gone. */
  | { readonly kind: 'finish' }
  /** The last batch of the access log is written. */
  | { readonly kind: 'access-taken' }

/** What its thread hears besides: of a client that was accepted elsewhere, by descriptor. */
export type ToThread =
  | ToWorker
  | {
      readonly kind: 'client'
      readonly client: number
      /** Where it is counted for this thread already; null: nowhere. */
      readonly countedAt: number | null
    }

export type FromWorker =
  /** The first word: it can be told to listen. Why it has no ring, where it was to have one. */
  | { readonly kind: 'loaded'; readonly refusal: string | null }
  | { readonly kind: 'applied'; readonly version: number }
  | { readonly kind: 'listen-failed'; readonly place: BindAddress; readonly code: string }
  /** Setting up the listener threw. It cannot be served until its options change. */
  | { readonly kind: 'listener-failed'; readonly listener: ListenerConfig; readonly error: string }
  | { readonly kind: 'peer-status'; readonly node: NodeId; readonly answers: boolean }
  | { readonly kind: 'open-connections'; readonly task: string; readonly open: number }
  /** All of this worker: bounds are for the sum of them. */
  | { readonly kind: 'counters'; readonly counts: IngressCounts }
  | { readonly kind: 'access'; readonly batch: AccessBatch }
  | { readonly kind: 'warning'; readonly message: string; readonly facts: WarningFields }
  | { readonly kind: 'finished' }

/** What its thread says besides: whose client one is that it has accepted. */
export type FromThread = FromWorker | ({ readonly kind: 'guest' } & Handoff)

/** What a worker is told when it starts. */
export interface PlaneOptions {
  readonly listenAddress: string
  readonly dataPathPort: number
  /** Whether other workers listen on the same ports. */
  readonly isShared: boolean
  /** See `flowLimit`. */
  readonly flowsMost: number
}

/** What a worker counts clients in; see `Census`. */
export interface CensusShare {
  readonly memories: readonly SharedArrayBuffer[]
  readonly own: number
  readonly seed: number
}

export interface WorkerData {
  readonly engine: Engine
  readonly options: PlaneOptions
  readonly census: CensusShare
  /** Of all workers; see `Shares`. */
  readonly shares: SharedArrayBuffer
  /** Of all workers; see `Estate`. */
  readonly estates: SharedArrayBuffer
}
