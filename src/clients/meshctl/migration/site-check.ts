// Asks the sites before and after a switch, and judges the switch by their answers.
import { formatTable } from '../output/format.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { CliIo } from '../session/session.ts'
import { acceptFlagsOf } from './plan.ts'
import { prober } from './prober.ts'
import { describeSite, riskIdOf, type Site, type SiteList } from './sites.ts'
import {
  describeAnswer,
  isConclusive,
  isHarmful,
  verdictOf,
  type SiteAnswer,
  type SiteVerdict,
} from './verdict.ts'

/** Where and how long the sites are asked. */
export interface SiteCheckOptions {
  /** The node's address, from `probeAddressOf`. */
  readonly address: string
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
}

/** How often a difference must be seen. One answer may come from a proxy that is reloading. */
const minRepeats = 3
const retryIntervalMs = 500
const maxParallelProbes = 16

const verdictTexts: Readonly<Record<SiteVerdict, string>> = {
  ok: 'ok',
  unknown: 'not checked',
  lost: 'no longer works',
  opened: 'no longer refuses',
  certificate: 'lost its valid certificate',
}

/** The probes of one move. Call `before` ahead of the first change, and `verify` after a switch. */
export class SiteCheck {
  readonly #io: CliIo
  readonly #list: SiteList
  readonly #options: SiteCheckOptions
  readonly #before = new Map<Site, SiteAnswer>()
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
    })
    if (failing.length === 0) return

    await this.#io.sleep(retryIntervalMs)
    await inParallel(
      failing,
      async (site) => void this.#before.set(site, await this.#ask(locate(site))),
    )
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
      return [
        { site, located, isExpected, before, after: before, verdict: 'unknown', counts: new Map() },
      ]
    })
    const failures = await this.#settle(comparisons)
    this.#print(comparisons)
    if (failures.length === 0) return

    const flags = acceptFlagsOf(failures.map(({ site }) => riskIdOf(site)))
    throw new CommandError(exitCodes.notConverged, {
      what: failures.map(describeFailure).join('\nerror: '),
      hint: `if that is expected, add ${flags}`,
    })
  }

  /** Repeats the probes that differ, and returns the comparisons that fail the move. */
  async #settle(comparisons: readonly SiteComparison[]): Promise<readonly SiteComparison[]> {
    const io = this.#io
    const interrupt = io.watchInterrupt()
    const deadlineMs = io.nowMs() + this.#options.timeoutMs

    let pending = comparisons
    while (!interrupt.aborted) {
      await inParallel(pending, (comparison) => this.#update(comparison))
      pending = pending.filter((it) => isHarmful(it.verdict) && !this.#isAccepted(it.site))
      if (pending.length === 0) return []

      const repeated = pending.filter((it) => (it.counts.get(it.verdict) ?? 0) >= minRepeats)
      const isLate = io.nowMs() >= deadlineMs
      const failures = repeated.filter(({ verdict }) => isLate || verdict === 'opened')
      if (failures.length > 0) return failures
      await io.sleep(retryIntervalMs)
    }
    throw new CommandError(exitCodes.interrupted, { what: 'interrupted while asking the sites' })
  }

  async #update(comparison: SiteComparison): Promise<void> {
    const { site, before, counts } = comparison
    const after = await this.#ask(comparison.located)
    const found = verdictOf(site, before, after)
    const verdict = found === 'lost' && comparison.isExpected(after) ? 'unknown' : found

    // The probes themselves may reach a rate limit, which must not clear a failure.
    if (verdict !== 'unknown' || !isHarmful(comparison.verdict) || !isConclusive(site, before)) {
      comparison.after = after
      comparison.verdict = verdict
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
      this.#io.err(`warning: no site answers this machine at ${this.#options.address}\n`)
    }

    if (this.#hasListedUnchecked) return
    this.#hasListedUnchecked = true
    this.#io.out(formatTable(this.#list.unchecked.map((text) => [`not checked: ${text}`])))
  }

  #ask(site: Site): Promise<SiteAnswer> {
    return prober.ask(site, site.address ?? this.#options.address)
  }

  #isAccepted(site: Site): boolean {
    return this.#options.accept?.includes(riskIdOf(site)) ?? false
  }
}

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
