import type { Clock } from '../../base/clock.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Log } from '../../base/log.ts'
import { MeshError } from '../../base/mesh-error.ts'
import type { Transport } from '../../transport/transport.ts'
import { isRefused } from '../../wire/frames.ts'
import {
  decodeAnswer,
  decodeQuestion,
  encodeAnswer,
  encodeQuestion,
} from '../../wire/manager-check-message.ts'
import { indexesSkipped } from './force-new-cluster.ts'

const questionProtocol = '/mesh/introduce/1'
const answerTimeoutMs = 1000
const askAgainMs = 3000
/**
 * Longer than a daemon takes to start on a machine that is up already and refuses connections until
 * then; a manager that is off delays an election by no more.
 */
const patienceMs = 4000
/** Sooner than this after the last leader nobody has gone on alone: a restart is no disaster. */
const decisionMs = 15_000

export interface RemovedCheckDeps {
  readonly self: NodeId
  readonly transport: Transport
  readonly clock: Clock
  readonly log: Log
  /** Whom this node knows. */
  readonly managers: () => readonly NodeId[]
  readonly appliedIndex: () => number
  /** Of this node's own log; zero while it has none. */
  readonly lastIndex: () => number
  /** A leader is heard: a majority is at work already. */
  readonly isLed: () => boolean
  readonly onForsaken: () => void
}

/**
 * While managers were away, a survivor may have gone on without them (`--force-new-cluster`). Together
 * they would go on in the old cluster, and what they agreed on would be lost. So each asks every
 * manager that it meets whether it still counts, once a connection; and whoever starts, or was cut
 * off from all others, asks those that it knows before it wants to lead.
 */
export class RemovedCheck {
  readonly #deps: RemovedCheckDeps
  readonly #stopAsking: () => void
  /** Those connected now that have said whether this node still counts. */
  readonly #answered = new Set<NodeId>()
  #patientUntilMs: number
  #ledMs = -Infinity
  #isForsaken = false

  constructor(deps: RemovedCheckDeps) {
    this.#deps = deps
    this.#patientUntilMs = deps.clock.monotonicMs() + patienceMs
    this.#stopAsking = deps.clock.every(askAgainMs, () => this.#askAll())
    deps.transport.onRequest(questionProtocol, (_from, frame) => this.#answer(frame))
  }

  /** A survivor went on without us: whatever we agree on with others who do not know counts nothing. */
  get isForsaken(): boolean {
    return this.#isForsaken
  }

  /** Whether nobody who could know better is still to be asked; itself to be asked at each tick. */
  mayCampaign(): boolean {
    const { clock, managers, self, transport, isLed } = this.#deps
    const nowMs = clock.monotonicMs()
    if (isLed()) {
      this.#ledMs = nowMs
      this.#patientUntilMs = nowMs
    }
    // Patience begins with the first one that it could agree with.
    const isAloneForLong = transport.managers().length === 0 && nowMs - this.#ledMs > decisionMs
    if (isAloneForLong) this.#patientUntilMs = nowMs + patienceMs
    if (this.#isForsaken) return false
    if (nowMs >= this.#patientUntilMs) return true
    return managers().every((node) => node === self || this.#answered.has(node))
  }

  connectionChanged(node: NodeId, event: 'up' | 'down' | 'refused'): void {
    this.#answered.delete(node)
    if (event === 'up' && this.#deps.transport.managers().includes(node)) this.#ask(node)
  }

  stop(): void {
    this.#stopAsking()
  }

  #askAll(): void {
    for (const node of this.#deps.transport.managers()) {
      if (!this.#answered.has(node)) this.#ask(node)
    }
  }

  #ask(peer: NodeId): void {
    const { transport, self } = this.#deps
    const question = encodeQuestion({ node: self })
    transport.request(peer, questionProtocol, question, answerTimeoutMs).then(
      (frame) => {
        const answer = decodeAnswer(frame)
        if (isRefused(answer)) return
        this.#answered.add(peer)
        if (!answer.isManager) this.#doubt(peer, answer.index)
      },
      () => {
        // It will be asked again.
      },
    )
  }

  /** Only a recovery skips that many indexes; who was merely demoted is told by the log. */
  #doubt(by: NodeId, index: number): void {
    const { lastIndex, log, onForsaken } = this.#deps
    const isAhead = lastIndex() > 0 && index - lastIndex() > indexesSkipped / 2
    if (!isAhead || this.#isForsaken) return
    this.#isForsaken = true
    log.warn({ by }, 'the cluster was recovered without this manager: it agrees on nothing more')
    onForsaken()
  }

  #answer(frame: Uint8Array): Promise<Uint8Array> {
    const question = decodeQuestion(frame)
    if (isRefused(question)) {
      return Promise.reject(new MeshError({ code: 'raft/malformed', reason: question.refused }))
    }
    const { managers, appliedIndex } = this.#deps
    const isManager = managers().includes(question.node)
    return Promise.resolve(encodeAnswer({ isManager, index: appliedIndex() }))
  }
}
