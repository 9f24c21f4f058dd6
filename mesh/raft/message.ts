/** Construction and classification of Raft messages. */
import type { Message, MessageKind, RaftId } from './types.ts'

/** A shared empty array, for absent entry data and contexts. */
export const noBytes: Uint8Array = new Uint8Array(0)

type Fields = Partial<Omit<Message, 'kind' | 'to'>>

/** Creates a message whose omitted fields are zero. `Raft.send` fills in the sender and term. */
export function makeMessage(kind: MessageKind, to: RaftId, fields: Fields = {}): Message {
  return {
    kind,
    to,
    from: 0,
    term: 0,
    logTerm: 0,
    index: 0,
    entries: [],
    commit: 0,
    vote: 0,
    snapshot: null,
    reject: false,
    rejectHint: 0,
    context: noBytes,
    ...fields,
  }
}

const localKinds: ReadonlySet<MessageKind> = new Set([
  'hup',
  'beat',
  'unreachable',
  'snapshot-status',
  'check-quorum',
])

const responseKinds: ReadonlySet<MessageKind> = new Set([
  'append-response',
  'vote-response',
  'heartbeat-response',
  'unreachable',
  'read-index-response',
  'pre-vote-response',
])

/** Whether the kind is internal to a node and must not arrive from the network. */
export const isLocalKind = (kind: MessageKind): boolean => localKinds.has(kind)

/** Whether the kind is a response, which is valid only from a member of the configuration. */
export const isResponseKind = (kind: MessageKind): boolean => responseKinds.has(kind)

/** Whether the kind acknowledges entries or a vote, which must be on disk before it is sent. */
export const requiresPersistence = (kind: MessageKind): boolean =>
  kind === 'append-response' || kind === 'vote-response' || kind === 'pre-vote-response'

/**
 * Whether a message of this kind brings its own term, which `Raft.send` must not replace. Election
 * messages carry the term of the campaign, which may differ from the sender's term.
 */
export const hasExplicitTerm = (kind: MessageKind): boolean =>
  kind === 'vote' || kind === 'vote-response' || kind === 'pre-vote' || kind === 'pre-vote-response'

/** Marks the vote requests of a leadership transfer, which override the leader's lease. */
export const transferContext: Uint8Array = Uint8Array.from('CampaignTransfer', (char) =>
  char.charCodeAt(0),
)

/** Whether `context` equals `transferContext`. */
export const isTransfer = (context: Uint8Array): boolean =>
  context.length === transferContext.length &&
  context.every((byte, at) => byte === transferContext[at])
