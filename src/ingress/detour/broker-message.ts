// Messages between the `DetourBroker` and the workers. A descriptor belongs to the receiver.

import type { NodeId } from '#mesh/base/ids.ts'
import type { Address } from '#platform/io/loop.ts'
import type { DetourPort, DetourRequest } from './signal.ts'

/** A connection to a relay, with the bytes that were read after its preface. */
export interface DetourEnd {
  readonly fd: number
  readonly rest: Uint8Array
}

/** The ends of a detour, as its relay knows them. */
export interface DetourParties {
  readonly caller: NodeId
  readonly callee: NodeId
  readonly port: DetourPort
}

/** A CALL that this node has received. `node` is the caller, by the relay's word. */
export interface IncomingCall extends DetourRequest {
  readonly relay: NodeId
  readonly token: string
}

/** A relay's permission to connect. */
export interface DetourGrant {
  readonly relay: NodeId
  readonly token: string
}

/** A message from a worker to the broker. */
export type ToBroker =
  /** Whether the worker has a tunnel on which `node` answers calls. It is repeated for each new one. */
  | { readonly kind: 'callable'; readonly node: NodeId; readonly isCallable: boolean }
  /** Asks this node to be the relay. The reply is `granted`, or `connected` if `wantsSocket`. */
  | ({
      readonly kind: 'request'
      readonly id: number
      readonly affinity: number
      readonly wantsSocket: boolean
    } & DetourParties)
  | { readonly kind: 'arrived'; readonly token: string; readonly end: DetourEnd }
  /** The detour of a `join` has ended. */
  | { readonly kind: 'closed'; readonly id: number }
  | { readonly kind: 'called'; readonly call: IncomingCall }
  /** The reply to `find`. */
  | { readonly kind: 'found'; readonly id: number; readonly grant: DetourGrant | null }

/** A message from the broker to a worker. */
export type FromBroker =
  | ({ readonly kind: 'call'; readonly affinity: number; readonly token: string } & DetourParties)
  /** The reply to `request`. `token` is null if the request is denied. */
  | { readonly kind: 'granted'; readonly id: number; readonly token: string | null }
  | { readonly kind: 'connected'; readonly id: number; readonly ends: readonly [DetourEnd] }
  | ({
      readonly kind: 'join'
      readonly id: number
      readonly ends: readonly [DetourEnd, DetourEnd]
    } & DetourParties)
  /**
   * Tells the worker to answer a call by dialling its relay. `daemon` is the address of the port
   * that was called, or null for the data path.
   */
  | { readonly kind: 'dial-back'; readonly call: IncomingCall; readonly daemon: Address | null }
  /** Asks the worker to get a relay's grant for a detour that the daemon needs. */
  | { readonly kind: 'find'; readonly id: number; readonly node: NodeId; readonly port: DetourPort }

/** Returns the descriptors that a message passes on. */
export const descriptorsOf = (message: FromBroker): number[] =>
  'ends' in message ? message.ends.map(({ fd }) => fd) : []
