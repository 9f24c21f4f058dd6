// The messages of the SWIM protocol, and the inputs and effects of the `Membership` state machine.
import type { NodeId } from '../base/ids.ts'
import type { Member, MemberMeta } from './types.ts'

/** What a member says about itself. Other nodes can relay it, but not change it. */
export interface MemberStatement {
  readonly kind: 'alive' | 'left'
  readonly node: NodeId
  readonly incarnation: number
  readonly meta: MemberMeta
  /** The member's signature of `statementText`. Empty for a seed. */
  readonly signature: string
}

/**
 * The node `by` failed to probe `node` (`suspect`), or its suspicion timed out (`dead`). It is not
 * signed, and its receiver checks the member itself.
 */
export interface Accusation {
  readonly kind: 'suspect' | 'dead'
  readonly node: NodeId
  readonly incarnation: number
  readonly by: NodeId
}

/**
 * A gossiped state change of one member (SWIM §4.2).
 *
 * The higher incarnation wins. Within one incarnation, the order is alive < suspect < dead < left.
 * Only the member itself raises its incarnation, which is how it refutes a suspicion.
 */
export type MemberUpdate = MemberStatement | Accusation

/** Whether an update claims to come from its member. */
export const isStatement = (update: MemberUpdate): update is MemberStatement =>
  update.kind === 'alive' || update.kind === 'left'

/** The header of every message. It is not signed, so it changes no member's state. */
export interface MessageSender {
  readonly id: NodeId
  /**
   * The sender's incarnation. A receiver that knows a different incarnation replies with what it
   * knows, and then gets the sender's current statement.
   */
  readonly incarnation: number
  /** Lifeguard's local health score. 0 means that the sender's own pings are acked. */
  readonly health: number
}

/** The part of a message that depends on its kind. Sequence numbers are random. */
export type MessageBody =
  | {
      readonly kind: 'ping'
      readonly seq: number
      /**
       * The member that the ping is meant for. It lets a node that took over another node's address
       * ignore the ping.
       */
      readonly target: NodeId
      /** Set by a relay: the ping request, which the target signs. */
      readonly request?: { readonly requester: NodeId; readonly seq: number }
    }
  | { readonly kind: 'ping-request'; readonly seq: number; readonly target: NodeId }
  | {
      readonly kind: 'ack'
      readonly seq: number
      /** The probed member. It differs from the sender if a relay forwards the ack. */
      readonly subject: NodeId
      /** The subject's signature, if the ping came from a relay or from a duplicate. */
      readonly proof?: string
    }
  /** The relay is reachable, but got no ack from `subject` either (Lifeguard). */
  | { readonly kind: 'nack'; readonly seq: number; readonly subject: NodeId }
  | { readonly kind: 'gossip' }

/** A complete message: body, sender and piggybacked updates. */
export type SwimMessage = MessageBody & {
  readonly sender: MessageSender
  readonly updates: readonly MemberUpdate[]
}

/** An event for `Membership.step`. */
export type MembershipInput =
  | { readonly kind: 'tick' }
  | { readonly kind: 'packet'; readonly from: string; readonly message: SwimMessage }
  /** A message that arrived over TCP. The transport has authenticated its sender. */
  | { readonly kind: 'frame'; readonly message: SwimMessage }
  /** Updates from a push-pull exchange. */
  | { readonly kind: 'merge'; readonly updates: readonly MemberUpdate[] }
  | {
      readonly kind: 'connection'
      readonly node: NodeId
      readonly event: 'up' | 'down' | 'refused'
    }
  /** Members known from the catalog or a join. They are assumed alive until a probe fails. */
  | { readonly kind: 'join'; readonly seeds: readonly Seed[] }
  | { readonly kind: 'leave' }
  /** Checks whether a process at `address` uses this node's id. */
  | { readonly kind: 'challenge'; readonly address: string }
  | { readonly kind: 'update-meta'; readonly meta: MemberMeta }
  | { readonly kind: 'event-loop-delay'; readonly delayMs: number }
  /** The node was removed from the cluster. Later updates about it are ignored. */
  | { readonly kind: 'remove'; readonly node: NodeId }

/** A member to contact before any gossip about it has arrived. */
export interface Seed {
  readonly id: NodeId
  readonly meta: MemberMeta
}

/** An action that the driver must perform after a step. */
export type MembershipEffect =
  /**
   * Sends a UDP packet. `member` is the intended recipient, or null if only the address is known.
   */
  | {
      readonly kind: 'send'
      readonly to: string
      readonly message: SwimMessage
      readonly member: NodeId | null
    }
  | { readonly kind: 'send-by-stream'; readonly to: NodeId; readonly message: SwimMessage }
  /** The member has acked through the relay of `relayFor`, and not over UDP. */
  | { readonly kind: 'relayed-ack'; readonly node: NodeId }
  | { readonly kind: 'member-changed'; readonly member: Member }
  /** The input had a statement in the name of `node` that it has not signed. */
  | { readonly kind: 'forged-update'; readonly node: NodeId }
  /** Another process uses this node's id. It acked a challenge. */
  | { readonly kind: 'duplicate-identity'; readonly address: string }
