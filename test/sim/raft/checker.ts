import type { CatalogDelta, StoredObject } from '#mesh/catalog/types.ts'
import type { Entry, LogStorage, Message, MessageKind } from '#mesh/raft/types.ts'
import type { Persistable } from '#mesh/storage/raft-storage.ts'
import { digestOf, digestOfText } from '../digest.ts'
import type { ReportViolation } from '../seed-search.ts'

/** What the checker tracks for one node. The `boot` fields are reset when its process restarts. */
interface NodeRecord {
  storage: LogStorage | null
  /** The term and log index that the node has acknowledged, and that must survive a crash. */
  durableTerm: number
  durableIndex: number
  /** The highest index acknowledged to the leader of this term. */
  acknowledged: { readonly term: number; readonly index: number }
  bootApplied: number
  bootCommit: number
}

/** An entry that some node has applied. */
interface CommittedEntry {
  readonly term: number
  /** Every leader of a later term must have the entry. */
  readonly committedInTerm: number
  /** A digest of its delta. */
  readonly delta: number
  /** A digest of all objects after it. */
  readonly state: number
}

/** The message kinds that only a leader sends. */
const leaderKinds: ReadonlySet<MessageKind> = new Set([
  'append',
  'heartbeat',
  'snapshot',
  'timeout-now',
])

/** Checks Raft's safety properties (paper §5.2–5.4) on all that nodes send, store and apply. */
export class RaftChecker {
  readonly #report: ReportViolation
  readonly #records = new Map<string, NodeRecord>()
  readonly #leaders = new Map<number, string>()
  readonly #votes = new Map<string, string>()
  /** By term and index: a digest of the entry, and the term of the previous entry. */
  readonly #entries = new Map<string, { readonly digest: number; previousTerm: number | null }>()
  /** By index. Index 0 is a placeholder. */
  readonly #applied: CommittedEntry[] = [{ term: 0, committedInTerm: 0, delta: 0, state: 0 }]
  /** The highest commit index that any node has sent or stored. */
  #committed = 0
  readonly #objects = new Map<string, number>()

  constructor(report: ReportViolation) {
    this.#report = report
  }

  /** The number of terms that had a leader. */
  get elections(): number {
    return this.#leaders.size
  }

  get appliedIndex(): number {
    return this.#applied.length - 1
  }

  /** Checks that a restarted node recovered everything that it had acknowledged. */
  onStart(node: string, storage: LogStorage): void {
    const record = this.#recordOf(node)
    const { term, commit } = storage.initialState().hardState
    const last = storage.lastIndex()
    if (term < record.durableTerm) {
      this.#report('durable term', `${node} is back at ${term}, acknowledged ${record.durableTerm}`)
    }
    if (last < record.durableIndex) {
      this.#report('durable log', `${node} ends at ${last}, acknowledged ${record.durableIndex}`)
    }
    record.storage = storage
    record.bootApplied = 0
    record.bootCommit = commit
    this.#committed = Math.max(this.#committed, commit)
    this.#checkCommitted(node, storage)
    this.#checkLog(node, storage)
  }

  /** Entries that a save overwrites need not be durable any more, even if the save is torn. */
  beforeSave(node: string, { entries, snapshot, hardState }: Persistable): void {
    const record = this.#recordOf(node)
    const term = hardState?.term ?? record.storage?.initialState().hardState.term
    const last = entries.at(-1)?.index ?? Infinity
    const { acknowledged } = record
    if (acknowledged.term === term && last < acknowledged.index) {
      const cut = `${acknowledged.index} to ${last} in the same term ${term}`
      this.#report('append only', `${node} truncates its log from ${cut}`)
    }
    const end = Math.min(snapshot?.meta.index ?? Infinity, (entries[0]?.index ?? Infinity) - 1)
    record.durableIndex = Math.min(record.durableIndex, end)
    const first = entries[0]?.index ?? Infinity
    if (first <= record.bootApplied) {
      this.#report('state machine safety', `${node} replaces ${first}, which it applied`)
    }
  }

  /** Checks the entries and the commit index that are now on disk. */
  afterSave(node: string, { hardState, entries, snapshot }: Persistable): void {
    const record = this.#recordOf(node)
    if (snapshot !== null) record.bootCommit = Math.max(record.bootCommit, snapshot.meta.index)
    for (const [at, entry] of entries.entries()) {
      const before = entries[at - 1]?.term ?? record.storage?.term(entry.index - 1)
      this.#checkLogMatching(node, entry, typeof before === 'number' ? before : null)
    }
    if (hardState === null) return
    if (hardState.commit < record.bootCommit) {
      const change = `${record.bootCommit} to ${hardState.commit}`
      this.#report('monotone commit', `${node} went from ${change}`)
    }
    record.bootCommit = hardState.commit
    this.#committed = Math.max(this.#committed, hardState.commit)
  }

  onSend(node: string, to: string, message: Message): void {
    const { kind, term, reject, index } = message
    if (leaderKinds.has(kind)) this.onLeader(node, term)
    if (kind === 'append') this.#checkCommit(node, message)
    const isAcknowledgement = kind === 'append-response' || kind === 'vote-response'
    if (!isAcknowledgement || reject) return
    const record = this.#recordOf(node)
    record.durableTerm = Math.max(record.durableTerm, term)
    if (kind === 'vote-response') this.#checkVote(node, term, to)
    else acknowledge(record, term, index)
  }

  onLeader(node: string, term: number): void {
    const known = this.#leaders.get(term)
    if (known === node) return
    if (known !== undefined) {
      this.#report('election safety', `${known} and ${node} both lead in term ${term}`)
      return
    }
    this.#leaders.set(term, node)
    this.#checkComplete(node, term)
  }

  onApply(node: string, delta: CatalogDelta): void {
    const record = this.#recordOf(node)
    if (delta.index < record.bootApplied) {
      const change = `${record.bootApplied} to ${delta.index}`
      this.#report('monotone apply', `${node} went from ${change}`)
    }
    if (delta.reset) this.#checkState(node, delta)
    else this.#checkDelta(node, record, delta)
    record.bootApplied = delta.index
  }

  #recordOf(node: string): NodeRecord {
    const known = this.#records.get(node)
    if (known !== undefined) return known
    const record = {
      storage: null,
      durableTerm: 0,
      durableIndex: 0,
      acknowledged: { term: 0, index: 0 },
      bootApplied: 0,
      bootCommit: 0,
    }
    this.#records.set(node, record)
    return record
  }

  #checkVote(node: string, term: number, candidate: string): void {
    const key = `${node} ${term}`
    const known = this.#votes.get(key)
    if (known !== undefined && known !== candidate) {
      this.#report('one vote per term', `${node} for ${known} and ${candidate} in term ${term}`)
    }
    this.#votes.set(key, candidate)
  }

  /** A leader may advance the commit index only to an entry of its term (Raft paper, figure 8). */
  #checkCommit(node: string, { commit, term }: Message): void {
    if (commit <= this.#committed) return
    this.#committed = commit
    const localTerm = this.#recordOf(node).storage?.term(commit)
    if (typeof localTerm === 'number' && localTerm !== term) {
      this.#report('commit in its own term', `${node} commits ${commit} of ${localTerm} in ${term}`)
    }
  }

  /** Checks Log Matching for the recovered log of a restarted node. */
  #checkLog(node: string, storage: LogStorage): void {
    const first = storage.firstIndex()
    const entries = storage.entries(first, storage.lastIndex() + 1, Infinity)
    if (typeof entries === 'string') return
    for (const [at, entry] of entries.entries()) {
      const before = entries[at - 1]?.term ?? storage.term(first - 1)
      this.#checkLogMatching(node, entry, typeof before === 'number' ? before : null)
    }
  }

  /** Log Matching: entries with the same index and term are equal, and so are all earlier ones. */
  #checkLogMatching(node: string, entry: Entry, previousTerm: number | null): void {
    const key = `${entry.term} ${entry.index}`
    const digest = digestOf(entry.data, digestOfText(entry.kind))
    const known = this.#entries.get(key)
    if (known === undefined) {
      this.#entries.set(key, { digest, previousTerm })
      return
    }
    known.previousTerm ??= previousTerm
    const isSame = previousTerm === null || known.previousTerm === previousTerm
    if (known.digest !== digest || !isSame) {
      this.#report('log matching', `${node} holds another entry ${key}`)
    }
  }

  /** Leader Completeness: a leader has all entries that were committed in earlier terms. */
  #checkComplete(node: string, term: number): void {
    const { storage } = this.#recordOf(node)
    for (let index = this.appliedIndex; index > 0; index--) {
      const committed = this.#applied[index]
      if (committed === undefined || committed.committedInTerm >= term) continue
      const localTerm = storage?.term(index)
      if (localTerm === committed.term || localTerm === 'compacted') return
      const has = `at ${index} it has ${localTerm}, not ${committed.term}`
      this.#report('leader completeness', `${node} leads in term ${term}, but ${has}`)
      return
    }
  }

  /** Checks that the entry at the node's commit index is the one that others applied. */
  #checkCommitted(node: string, storage: LogStorage): void {
    const index = Math.min(storage.initialState().hardState.commit, this.appliedIndex)
    const localTerm = storage.term(index)
    const committed = this.#applied[index]?.term
    if (committed === undefined || localTerm === 'compacted' || localTerm === committed) return
    this.#report('state machine safety', `${node} restarts with ${index} of term ${localTerm}`)
  }

  #checkDelta(node: string, record: NodeRecord, delta: CatalogDelta): void {
    const { index } = delta
    if (index !== record.bootApplied + 1) {
      this.#report('monotone apply', `${node} went from ${record.bootApplied} to ${index}`)
      return
    }
    const term = record.storage?.term(index)
    if (typeof term !== 'number') {
      this.#report('apply after fsync', `${node} applied ${index}, which is not on its disk`)
      return
    }
    const digest = digestOfText(JSON.stringify([delta.upserts, delta.removals]))
    const known = this.#applied[index]
    if (known === undefined) this.#recordApplied(record, { delta, term, digest })
    else if (known.term !== term || known.delta !== digest) {
      this.#report('state machine safety', `${node} applied another entry ${index}`)
    }
  }

  #recordApplied(
    { storage }: NodeRecord,
    { delta, term, digest }: { delta: CatalogDelta; term: number; digest: number },
  ): void {
    for (const { kind, id } of delta.removals) this.#objects.delete(`${kind}/${id}`)
    for (const object of delta.upserts) this.#objects.set(nameOf(object), digestOfObject(object))
    this.#applied[delta.index] = {
      term,
      committedInTerm: Math.max(term, storage?.initialState().hardState.term ?? 0),
      delta: digest,
      state: sumOf(this.#objects.values()),
    }
  }

  #checkState(node: string, { index, upserts }: CatalogDelta): void {
    const known = this.#applied[index]
    if (index === 0 || known === undefined) return
    if (known.state !== sumOf(upserts.map(digestOfObject))) {
      this.#report('state machine safety', `${node} has another state at ${index}`)
    }
  }
}

function acknowledge(record: NodeRecord, term: number, index: number): void {
  record.durableIndex = Math.max(record.durableIndex, index)
  const before = record.acknowledged
  if (term < before.term) return
  record.acknowledged = {
    term,
    index: term === before.term ? Math.max(index, before.index) : index,
  }
}

const nameOf = ({ kind, id }: StoredObject): string => `${kind}/${id}`

const digestOfObject = (object: StoredObject): number => digestOfText(JSON.stringify(object))

/** Combines digests independently of their order. */
function sumOf(digests: Iterable<number>): number {
  let sum = 0
  for (const digest of digests) sum = (sum + digest) % 2 ** 32
  return sum
}
