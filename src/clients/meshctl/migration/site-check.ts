// Asks the sites before and after a switch, and judges the switch by their answers.
import pMap from 'p-map'
import { countOf } from '#model/formats/words.ts'
import type { SiteAnswer } from '#model/diagnosis/site-answer.ts'
import { formatTable } from '../output/format.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { CliIo } from '../session/session.ts'
import { acceptFlagsOf } from '../access/risk-texts.ts'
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
  readonly vantage: Pick<Vantage, 'ask'>
  /** An earlier run has begun the move, so a site that is down now may have worked before it. */
  readonly isResumed?: boolean
  /** This is the way back, on which the sites that the move has ended answer again. */
  readonly isBack?: boolean
  /** How long a site may take to work again. */
  readonly timeoutMs: number
  /** The values of `--accept`. */
  readonly accept?: readonly string[] | undefined
  /** The names of the sites that may begin to answer, because the operator has accepted that in the plan. */
  readonly opening?: ReadonlySet<string>
  /** What the operator can do if one of the named sites is lost. */
  readonly remedies?: readonly { readonly sites: ReadonlySet<string>; readonly advice: string }[]
  /** The names of the sites that the plan has called dead. While they stay down, they are neither listed nor counted. */
  readonly dead?: ReadonlySet<string>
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
  appeared: 'did not answer before',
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
  /** The last row that was printed for each site. A move checks several times, and prints only news. */
  readonly #printed = new Map<Site, string>()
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

  /** The names of the sites that would count as lost if they answered as before the move again. */
  get openedSites(): string[] {
    return [...this.#latest.values()]
      .filter(({ site, before, after }) => verdictOf(site, after, before) === 'lost')
      .map(({ site }) => describeSite(site))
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
   * Asks the selected sites until they answer as before, prints the differences, and counts the rest.
   *
   * @param isExpected - Whether a site may be lost with this answer for now. It counts as not checked.
   * @throws CommandError (`notConverged`) for a repeated difference that is not accepted: at once if
   *   a site has become public, and otherwise at the deadline.
   */
  async verify(
    isSelected: (site: Site) => boolean = () => true,
    locate: SiteLocator = (site) => site,
    isExpected: SiteComparison['isExpected'] = () => false,
  ): Promise<void> {
    const comparisons = this.#newComparisons(
      this.#list.sites.filter(isSelected),
      locate,
      isExpected,
    )
    for (const comparison of comparisons) this.#latest.set(comparison.site, comparison)

    const failures = await this.#settle(comparisons, proxyStartMs, mayAwaitProxy)
    this.#print(comparisons)
    if (failures.length === 0) return

    const lost = failures.filter(({ verdict }) => verdict === 'lost')
    const remedies = (this.#options.remedies ?? [])
      .filter(({ sites }) => lost.some(({ site }) => sites.has(describeSite(site))))
      .map(({ advice }) => advice)
    const flags = acceptFlagsOf(failures.map(({ site }) => riskIdOf(site)))
    throw new CommandError(exitCodes.notConverged, {
      what: failures.map(describeFailure).join('\nerror: '),
      hint: [
        ...new Set(remedies),
        `if ${remedies.length > 0 ? 'the difference' : 'that'} is expected, add ${flags}`,
      ].join('; '),
    })
  }

  /** Waits until the sites that worked before an undone move work again, and warns of the others. */
  async awaitRecovery(locate: SiteLocator = (site) => site): Promise<void> {
    const working = [...this.#before].flatMap(([site, answer]) =>
      isConclusive(site, answer) ? site : [],
    )
    const comparisons = this.#newComparisons(working, locate, () => false)
    for (const failure of await this.#settle(comparisons, 0, () => false)) {
      this.#io.err(`warning: after the undo, ${describeFailure(failure)}\n`)
    }
  }

  #newComparisons(
    sites: readonly Site[],
    locate: SiteLocator,
    isExpected: SiteComparison['isExpected'],
  ): SiteComparison[] {
    return sites.flatMap((site): SiteComparison[] => {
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
      const failures = repeated.filter(({ verdict }) => isHarmful(verdict))
      const isExposed = failures.some(
        ({ verdict }) => verdict === 'opened' || verdict === 'appeared',
      )
      if (isExposed || (isLate && failures.length > 0)) return failures
      await io.sleep(retryIntervalMs)
    }
    throw new CommandError(exitCodes.interrupted, { what: 'interrupted while asking the sites' })
  }

  /** Asks a site until its streak clears it, or until an answer is not good. */
  async #update(comparison: SiteComparison): Promise<void> {
    const { site, before, counts } = comparison
    while (comparison.streak < comparison.neededStreak) {
      const after = await this.#ask(comparison.located)
      const verdict = this.#judge(comparison, after)

      if (verdict === 'ok') {
        comparison.streak++
        // After a relapse, only the whole streak clears the failure.
        const { streak, neededStreak } = comparison
        if (neededStreak <= minStreak || streak === neededStreak) {
          Object.assign(comparison, { after, verdict })
        }
        continue
      }

      // The probes themselves may reach a rate limit, which must not replace a verdict. An expected
      // refusal does replace it: the first probe may have come before the proxy had its routes.
      const isUninformative =
        verdict === 'unknown' && isConclusive(site, before) && !comparison.isExpected(after)
      if (isUninformative && comparison.verdict !== 'unknown') break

      if (comparison.streak > 0) {
        comparison.neededStreak = Math.min(2 * comparison.neededStreak, maxStreak)
      }
      Object.assign(comparison, { after, verdict, streak: 0 })
      break
    }
    counts.set(comparison.verdict, (counts.get(comparison.verdict) ?? 0) + 1)
  }

  #judge({ site, before, isExpected }: SiteComparison, after: SiteAnswer): SiteVerdict {
    const { isBack, isResumed } = this.#options
    const verdict = verdictOf(site, before, after)
    if (verdict === 'appeared' && (isBack || isResumed)) return 'ok'
    return verdict === 'lost' && isExpected(after) ? 'unknown' : verdict
  }

  #rowOf(comparison: SiteComparison): string[] {
    const { site, before, after, verdict } = comparison
    const result = staysDown(comparison) ? 'down before too' : verdictTexts[verdict]
    const suffix = isHarmful(verdict) && this.#isAccepted(site) ? ' (accepted)' : ''
    return [describeSite(site), describeAnswer(before), describeAnswer(after), result + suffix]
  }

  #print(all: readonly SiteComparison[]): void {
    const { dead } = this.#options
    const comparisons = all.filter((it) => !(staysDown(it) && dead?.has(describeSite(it.site))))
    const differing = comparisons.filter((it) => !isUnchanged(it))
    const rows: string[][] = []
    for (const comparison of differing) {
      const row = this.#rowOf(comparison)
      if (this.#printed.get(comparison.site) !== row.join()) rows.push(row)
      this.#printed.set(comparison.site, row.join())
    }
    if (rows.length > 0) this.#io.out(formatTable([['SITE', 'BEFORE', 'AFTER', 'RESULT'], ...rows]))

    const { length } = comparisons
    const summary = `${length - differing.length} of ${countOf(length, 'site')} answered as before.`
    if (length > 0) this.#io.out(`${summary}\n`)
    if (length > 0 && comparisons.every(({ after }) => after.kind === 'failed')) {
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
    const { accept = [], opening } = this.#options
    if (accept.includes(riskIdOf(site))) return true

    // A site that was down has no page, login or certificate to lose.
    const before = this.#before.get(site)
    const wasDown = before !== undefined && !isConclusive(site, before)
    return wasDown && opening?.has(describeSite(site)) === true
  }
}

/**
 * Returns the names of the sites that a proxy itself shows to be dead: it has no route, reports a
 * server error, or accepts the connection and gives no answer. A proxy that is out of reach shows nothing.
 */
export async function findDeadSites(
  io: CliIo,
  sites: readonly Site[],
  vantage: SiteCheckOptions['vantage'],
): Promise<Set<string>> {
  const check = new SiteCheck(io, { sites, unchecked: [] }, { vantage, timeoutMs: 0 })
  await check.before()

  const isDead = async (site: Site, answer: SiteAnswer): Promise<boolean> => {
    if (answer.kind !== 'failed') return answer.kind !== 'closed' && isOutage(site, answer)
    // Traefik ends the handshake for a host whose TLS options are missing.
    const endsHandshake = site.kind === 'https' && answer.code === 'ECONNRESET'
    if (answer.code !== 'ETIMEDOUT' && !endsHandshake) return false
    return (await vantage.ask({ kind: 'tcp', port: site.port })).kind === 'open'
  }
  const dead = new Set<string>()
  await inParallel([...check.answersBefore], async ([site, answer]) => {
    if (await isDead(site, answer)) dead.add(describeSite(site))
  })
  return dead
}

const statusOf = (answer: SiteAnswer): number | string =>
  answer.kind === 'response' ? answer.status : answer.kind

const isUnchanged = ({ verdict, before, after }: SiteComparison): boolean =>
  verdict === 'ok' && statusOf(before) === statusOf(after)

const isDown = ({ site, after }: SiteComparison): boolean => isOutage(site, after)

const staysDown = ({ site, before, after }: SiteComparison): boolean =>
  isOutage(site, before) && isOutage(site, after)

/** Whether a site that did not work before now fails as it would while its proxy starts. */
const mayAwaitProxy = ({ before, after }: SiteComparison): boolean =>
  after.kind !== before.kind && ['failed', 'closed', 'no-route'].includes(after.kind)

const describeFailure = ({ site, before, after, verdict }: SiteComparison): string =>
  `${describeSite(site)} ${verdictTexts[verdict]} (before: ${describeAnswer(before)}; after: ${describeAnswer(after)})`

const inParallel = <T>(items: readonly T[], visit: (item: T) => Promise<void>): Promise<unknown> =>
  pMap(items, visit, { concurrency: maxParallelProbes })
