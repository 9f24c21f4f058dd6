// Asks the CA when it wants each certificate to be renewed (RFC 9773).
import { isFault } from '#mesh/base/mesh-error.ts'
import type { Change } from '#mesh/catalog/types.ts'
import type { CertificateView } from '#model/certificates/certificate.ts'
import { renewableCertificates, type CertificateDemand } from '#model/certificates/order-plan.ts'
import {
  deleteOrphanedInfo,
  followWindow,
  waitAfterWindowMs,
  type RenewalWindow,
} from '#model/certificates/renewal-info.ts'
import type { AcmeSession } from './acme-session.ts'
import { renewalIdOf } from './key-pairs.ts'
import type { OrderRunDeps } from './order-run.ts'

type RenewalPollerDeps = Pick<OrderRunDeps, 'catalog' | 'write' | 'clock' | 'log' | 'signal'>

const roundIntervalMs = 60_000
/** Most certificates in one round. At this rate, 10,000 certificates take less than the usual wait of six hours. */
const maxPerRound = 50

/** When the CA was last asked about a certificate, and how long its answer lasts. */
interface LastPoll {
  readonly atMs: number
  readonly waitMs: number
}

/** Reads the renewal windows in rounds, one request at a time. A new leader asks about every certificate again. */
export class RenewalPoller {
  readonly #session: AcmeSession
  readonly #deps: RenewalPollerDeps
  /** By certificate id, which a successor keeps. */
  readonly #lastPolls = new Map<string, LastPoll>()
  #lastRoundMs = -Infinity
  #isRunning = false

  constructor(session: AcmeSession, deps: RenewalPollerDeps) {
    this.#session = session
    this.#deps = deps
  }

  /**
   * Runs a round, unless a round is running or has begun in the last minute.
   *
   * @throws MeshError if the catalog cannot be written; or the reason of the signal.
   */
  async poll(demand: CertificateDemand): Promise<void> {
    const nowMs = this.#deps.clock.nowMs()
    if (this.#isRunning || Math.abs(nowMs - this.#lastRoundMs) < roundIntervalMs) return

    this.#lastRoundMs = nowMs
    this.#isRunning = true
    try {
      await this.#runRound(this.#chooseCertificates(demand, nowMs))
    } finally {
      this.#isRunning = false
    }
  }

  /** Returns the certificates whose wait is over, the longest waiting first. It forgets those that are gone. */
  #chooseCertificates(demand: CertificateDemand, nowMs: number): CertificateView[] {
    const renewable = renewableCertificates(this.#deps.catalog(), demand, nowMs)
    const ids = new Set(renewable.map(({ id }) => id))
    for (const id of this.#lastPolls.keys()) if (!ids.has(id)) this.#lastPolls.delete(id)

    const overdueMs = ({ id }: CertificateView): number => {
      const { atMs = 0, waitMs = 0 } = this.#lastPolls.get(id) ?? {}
      return Math.abs(nowMs - atMs) - waitMs
    }
    return renewable
      .filter((certificate) => overdueMs(certificate) >= 0)
      .sort((a, b) => overdueMs(b) - overdueMs(a))
      .slice(0, maxPerRound)
  }

  async #runRound(certificates: readonly CertificateView[]): Promise<void> {
    const { catalog, write, clock, signal } = this.#deps
    const changes: Change[] = deleteOrphanedInfo(catalog()).slice(0, maxPerRound)
    const polls = new Map<string, LastPoll>()
    for (const certificate of certificates) {
      const atMs = clock.nowMs()
      const window = await this.#readWindow(certificate)
      signal.throwIfAborted()
      if (window !== null) changes.push(...followWindow(catalog(), certificate, window))
      polls.set(certificate.id, { atMs, waitMs: waitAfterWindowMs(window, clock.nowMs()) })
    }

    // An answer counts only once it is stored, so that a failed write hides no revocation for hours.
    if (changes.length > 0) await write(changes)
    for (const [id, poll] of polls) this.#lastPolls.set(id, poll)
  }

  /** Returns null if the CA gives no valid window. The planned renewal then stays as it is. */
  async #readWindow({ body }: CertificateView): Promise<RenewalWindow | null> {
    const renewalId = renewalIdOf(body.ChainPem)
    if (renewalId === null) return null

    try {
      return await this.#session.readRenewalWindow(renewalId)
    } catch (error) {
      if (!isFault(error, 'acme/failed')) throw error
      this.#deps.log.debug({ domain: body.Names[0], error }, 'cannot read the renewal information')
      return null
    }
  }
}
