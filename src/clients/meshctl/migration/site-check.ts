// Asks the sites before and after a switch, and judges the switch by their answers.
import type { SiteAnswer } from '#model/diagnosis/site-answer.ts'
import { formatTable } from '../output/format.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { CliIo } from '../session/session.ts'
import { acceptFlagsOf } from './plan.ts'
import { describeSite, riskIdOf, type Site, type SiteList } from './sites.ts'
import type { Vantage } from './vantage.ts'
import {
  describeAnswer,
  isConclusive,
  isHarmful,
  isOutage,
  verdictOf,
  type SiteVerdict,
} from './verdict.ts'

/** Where and how long the sites are asked. */
export interface SiteCheckOptions {
  readonly vantage: Vantage
  /** An earlier run has begun the move, so a site that is down now may have worked before it. */
  readonly isResumed?: boolean
  /** How long a site may take to work again. */
  readonly timeoutMs: number
  /** The values of `--accept`. */
  readonly accept?: readonly string[] | undefined
}

/** Returns a site with the address and port at which one of the two proxies serves it. */
export type SiteLocator = (site: Site) => Site

/** What is known about a site after a switch. */
interface SiteComparison {
  readonly site: Site
  /** The site as it is asked after the switch. */
  readonly located: Site
  readonly isExpected: (answer: SiteAnswer) => boolean
  readonly before: SiteAnswer
  after: SiteAnswer
  verdict: SiteVerdict
  /** How many answers had this verdict. */
  readonly counts: Map<SiteVerdict, number>
  /** The number of good answers since the last harmful answer. */
  streak: number
  /** The streak that clears the site. It doubles whenever the site fails after a good answer. */
  neededStreak: number
}

/** How often a difference must be seen. One answer may come from a proxy that is reloading. */
const minRepeats = 3
/** How many answers in a row must be good. A single answer shows only one of a site's replicas. */
const minStreak = 4
const maxStreak = 64
/** How long a proxy may take to listen and to read its routes, for a site that did not work before. */
const proxyStartMs = 10_000
const retryIntervalMs = 500
const maxParallelProbes = 16

const verdictTexts: Readonly<Record<SiteVerdict, string>> = {
  ok: 'ok',
  unknown: 'not checked',
  lost: 'no longer works',
  opened: 'no longer refuses',
  certificate: 'lost its valid certificate',
}

/**
 * The probes of one move. Call `before` ahead of the first change, `verify` after a switch, and
 * `confirm` after the last step.
 */
export class SiteCheck {
  readonly #io: CliIo
  readonly #list: SiteList
  readonly #options: SiteCheckOptions
  readonly #before = new Map<Site, SiteAnswer>()
  /** The sites that failed some of their requests before the move. */
  readonly #unsteady = new Set<Site>()
  readonly #latest = new Map<Site, SiteComparison>()
  #hasListedUnchecked = false

  constructor(io: CliIo, list: SiteList, options: SiteCheckOptions) {
    this.#io = io
    this.#list = list
    this.#options = options
  }

  /** What `before` has recorded. */
  get answersBefore(): ReadonlyMap<Site, SiteAnswer> {
    return this.#before
  }

  /** Records what the sites answer now. A site that fails is asked a second time. */
  async before(locate: SiteLocator = (site) => site): Promise<void> {
    const failing: Site[] = []
    await inParallel(this.#list.sites, async (site) => {
      const answer = await this.#ask(locate(site))
      this.#before.set(site, answer)
      if (!isConclusive(site, answer)) failing.push(site)
      else if (!(await this.#isSteady(locate(site), answer))) this.#unsteady.add(site)
    })
    if (failing.length === 0) return

    await this.#io.sleep(retryIntervalMs)
    await inParallel(failing, async (site) => {
      const answer = await this.#ask(locate(site))
      this.#before.set(site, answer)
      if (isConclusive(site, answer)) this.#unsteady.add(site)
    })
  }

  async #isSteady(site: Site, first: SiteAnswer): Promise<boolean> {
    for (let count = 1; count < minStreak; count++) {
      if (verdictOf(site, first, await this.#ask(site)) === 'lost') return false
    }
    return true
  }

  /**
   * Asks the selected sites until they answer as before, and prints both answers side by side.
   *
   * @param isExpected - Whether a site may be lost with this answer for now. It counts as not checked.
   * @throws CommandError (`notConverged`) for a repeated difference that is not accepted: at once if
   *   a site no longer refuses, and otherwise at the deadline.
   */
  async verify(
    isSelected: (site: Site) => boolean = () => true,
    locate: SiteLocator = (site) => site,
    isExpected: SiteComparison['isExpected'] = () => false,
  ): Promise<void> {
    const comparisons = this.#list.sites.filter(isSelected).flatMap((site): SiteComparison[] => {
      const before = this.#before.get(site)
      if (before === undefined) return []
      const located = locate(site)
      const neededStreak = this.#unsteady.has(site) ? 1 : minStreak
      return [
        {
          site,
          located,
          isExpected,
          before,
          after: before,
          verdict: 'unknown',
          counts: new Map(),
          streak: 0,
          neededStreak,
        },
      ]
    })
    for (const comparison of comparisons) this.#latest.set(comparison.site, comparison)

    const failures = await this.#settle(comparisons, proxyStartMs, mayAwaitProxy)
    this.#print(comparisons)
    if (failures.length === 0) return

    const flags = acceptFlagsOf(failures.map(({ site }) => riskIdOf(site)))
    throw new CommandError(exitCodes.notConverged, {
      what: failures.map(describeFailure).join('\nerror: '),
      hint: `if that is expected, add ${flags}`,
    })
  }

  /**
   * Waits for the sites that are down and whose answer before the move is not known. It is no step,
   * because such a site may never have worked, which is no reason to undo a move.
   *
   * @throws CommandError (`notConverged`) if such a site stays down, or if no site could be asked.
   */
  async confirm(): Promise<void> {
    const { isResumed, timeoutMs } = this.#options
    const all = [...this.#latest.values()]
    const open = all.filter(({ site }) => !this.#isAccepted(site))
    const doubtful = open.filter((it) => isDown(it) && (isResumed || it.before.kind === 'unasked'))
    if (doubtful.length > 0) {
      this.#io.out('Waiting for the sites that are down, which may have worked before the move.\n')
      await this.#settle(doubtful, timeoutMs, isDown)
      this.#print(doubtful)
    }

    const isOutOfReach = all.every(({ after }) => after.kind === 'unasked')
    const failures = isOutOfReach ? open : doubtful.filter(isDown)
    if (failures.length === 0) return
    const lines = failures.map(
      ({ site, after }) => `${describeSite(site)} was not seen to work (${describeAnswer(after)})`,
    )
    const flags = acceptFlagsOf(failures.map(({ site }) => riskIdOf(site)))
    throw new CommandError(exitCodes.notConverged, {
      what: [...lines, 'the move has ended, and was not undone'].join('\nerror: '),
      why: isOutOfReach
        ? 'meshctl does not reach the sites, and the daemon asks only its own node, for an admin'
        : 'the answers from before the move are not known',
      hint: `try the sites yourself, and repair them or reverse the move; if that is expected, add ${flags}`,
    })
  }

  /**
   * Repeats the probes that differ, and returns the comparisons that fail the move.
   *
   * @param isAwaited - Selects further sites to ask again, for at most `waitMs`.
   */
  async #settle(
    comparisons: readonly SiteComparison[],
    waitMs: number,
    isAwaited: (comparison: SiteComparison) => boolean,
  ): Promise<readonly SiteComparison[]> {
    const io = this.#io
    const interrupt = io.watchInterrupt()
    const startMs = io.nowMs()

    let pending = comparisons
    while (!interrupt.aborted) {
      await inParallel(pending, (comparison) => this.#update(comparison))
      const elapsedMs = io.nowMs() - startMs
      const isLate = elapsedMs >= this.#options.timeoutMs
      const mayWait = !isLate && elapsedMs < waitMs
      pending = pending
        .filter(({ site }) => !this.#isAccepted(site))
        .filter((it) => isHarmful(it.verdict) || (mayWait && isAwaited(it)))
      if (pending.length === 0) return []

      const repeated = pending.filter((it) => (it.counts.get(it.verdict) ?? 0) >= minRepeats)
      const failures = repeated.filter(({ verdict }) => isLate || verdict === 'opened')
      if (failures.length > 0) return failures
      await io.sleep(retryIntervalMs)
    }
    throw new CommandError(exitCodes.interrupted, { what: 'interrupted while asking the sites' })
  }

  /** Asks a site until its streak clears it, or until an answer is not good. */
  async #update(comparison: SiteComparison): Promise<void> {
    const { site, before, counts } = comparison
    while (comparison.streak < comparison.neededStreak) {
      const after = await this.#ask(comparison.located)
      const found = verdictOf(site, before, after)
      const verdict = found === 'lost' && comparison.isExpected(after) ? 'unknown' : found

      if (verdict === 'ok') {
        comparison.streak++
        // After a relapse, only the whole streak clears the failure.
        const { streak, neededStreak } = comparison
        if (neededStreak <= minStreak || streak === neededStreak) {
          Object.assign(comparison, { after, verdict })
        }
        continue
      }

      // The probes themselves may reach a rate limit, which must not replace a verdict.
      const isUninformative = verdict === 'unknown' && isConclusive(site, before)
      if (isUninformative && comparison.verdict !== 'unknown') break

      if (comparison.streak > 0) {
        comparison.neededStreak = Math.min(2 * comparison.neededStreak, maxStreak)
      }
      Object.assign(comparison, { after, verdict, streak: 0 })
      break
    }
    counts.set(comparison.verdict, (counts.get(comparison.verdict) ?? 0) + 1)
  }

  #print(comparisons: readonly SiteComparison[]): void {
    const rows = comparisons.map(({ site, before, after, verdict }) => [
      describeSite(site),
      describeAnswer(before),
      describeAnswer(after),
      verdictTexts[verdict] + (isHarmful(verdict) && this.#isAccepted(site) ? ' (accepted)' : ''),
    ])
    if (rows.length > 0) this.#io.out(formatTable([['SITE', 'BEFORE', 'AFTER', 'RESULT'], ...rows]))
    if (rows.length > 0 && comparisons.every(({ after }) => after.kind === 'failed')) {
      this.#io.err('warning: no site answers\n')
    }

    if (this.#hasListedUnchecked) return
    this.#hasListedUnchecked = true
    this.#io.out(formatTable(this.#list.unchecked.map((text) => [`not checked: ${text}`])))
  }

  #ask(site: Site): Promise<SiteAnswer> {
    return this.#options.vantage.ask(site)
  }

  #isAccepted(site: Site): boolean {
    return this.#options.accept?.includes(riskIdOf(site)) ?? false
  }
}

const isDown = ({ site, after }: SiteComparison): boolean => isOutage(site, after)

/** Whether a site that did not work before now fails as it would while its proxy starts. */
const mayAwaitProxy = ({ before, after }: SiteComparison): boolean =>
  after.kind !== before.kind && ['failed', 'closed', 'no-route'].includes(after.kind)

const describeFailure = ({ site, before, after, verdict }: SiteComparison): string =>
  `${describeSite(site)} ${verdictTexts[verdict]} (before: ${describeAnswer(before)}; after: ${describeAnswer(after)})`

async function inParallel<T>(
  items: readonly T[],
  visit: (item: T) => Promise<void>,
): Promise<void> {
  const queue = items.values()
  const work = async (): Promise<void> => {
    for (const item of queue) await visit(item)
  }
  await Promise.all(Array.from({ length: maxParallelProbes }, work))
}
