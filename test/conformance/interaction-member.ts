import { decodeConfChange } from '#mesh/raft/confchange/conf-change.ts'
import { MemoryLog } from '#mesh/raft/memory-log.ts'
import { RaftNode, type StepRefusal } from '#mesh/raft/raft-node.ts'
import type { RaftOptions } from '#mesh/raft/raft-options.ts'
import type { StepResult } from '#mesh/raft/step.ts'
import type { Entry, LogStorage, Message, Ready, Snapshot } from '#mesh/raft/types.ts'
import { renderWarning } from './etcd-text.ts'

/** A node in a transcript: a Raft node, its log, and a state machine that concatenates entries. */
export class InteractionMember {
  readonly options: RaftOptions
  readonly node: RaftNode
  readonly log = new MemoryLog()
  /** The state after each entry, so that a current snapshot is always available. */
  readonly #history: Snapshot[]

  #received: Message | null = null

  constructor(options: RaftOptions, start: Snapshot, warn: (text: string) => void) {
    this.options = options
    this.#history = [start]
    if (start.meta.index > 0) this.log.applySnapshot(start)
    // Transcripts that depend on the randomised timeout set it explicitly.
    this.node = new RaftNode(options, {
      storage: this.#storage(),
      random: { below: () => 0 },
      log: (level, text) => {
        if (level !== 'warn') return
        warn(renderWarning(text, { term: this.node.term, message: this.#received }))
      },
    })
  }

  receive(message: Message): StepResult | StepRefusal {
    this.#received = message
    return this.node.step(message)
  }

  get id(): number {
    return this.options.id
  }

  get latest(): Snapshot {
    const latest = this.#history.at(-1)
    if (latest === undefined) throw new Error('the history must not be empty')
    return latest
  }

  /** Persists and applies a Ready in memory. It does not call `advance`. */
  perform(ready: Ready): void {
    if (ready.hardState) this.log.setHardState(ready.hardState)
    if (ready.snapshot) this.log.applySnapshot(ready.snapshot)
    else this.log.append(ready.entries)
    for (const entry of ready.committed) this.#apply(entry)
  }

  #apply(entry: Entry): void {
    const change = decodeConfChange(entry)
    const confState =
      change === null ? this.latest.meta.confState : this.node.applyConfChange(change)
    const update = change === null ? entry.data : change.context
    this.#history.push({
      meta: { index: entry.index, term: entry.term, confState },
      data: Uint8Array.of(...this.latest.data, ...update),
    })
  }

  #storage(): LogStorage {
    const { log } = this
    return {
      initialState: () => log.initialState(),
      entries: (low, high, maxBytes) => log.entries(low, high, maxBytes),
      term: (index) => log.term(index),
      firstIndex: () => log.firstIndex(),
      lastIndex: () => log.lastIndex(),
      snapshot: () => (this.latest.meta.index === 0 ? null : this.latest),
    }
  }
}
