// Decides whether a canary has failed, and when its step is over.
import type { CanaryStep } from '#model/labels/traffic-labels.ts'
import { countResponses } from '#model/traffic/figures.ts'
import { findDifference } from './canary-difference.ts'
import { findDoubt, type CanaryDoubt } from './canary-doubt.ts'
import {
  addPairs,
  countSent,
  describePair,
  listSingleClients,
  noCounts,
  outcomesOfPair,
  sumPairs,
  type ClientRows,
  type VersionPair,
} from './canary-outcomes.ts'
import {
  CanaryTest,
  firstSlowBucket,
  type CanaryConditions,
  type CanaryFigures,
  type CanaryFinding,
} from './canary-test.ts'

/** One round of figures about a canary. */
export interface CanaryRound extends CanaryConditions {
  /** The figures of every node, also of a node without traffic. */
  readonly nodes: readonly (CanaryFigures & { readonly id: string; readonly name: string })[]
  /** Every node has reported. */
  readonly isComplete: boolean
  /** The stable version listens on a port, and no task of the canary does. Known on overlay networks. */
  readonly lacksListener?: boolean
  /** The end of the current step promotes the canary. */
  readonly isLastStep?: boolean
  /** The step already waits for an operator. */
  readonly isHeld: boolean
  /** The canary's current step, or null while its tasks start. `ageMs` is by the wall clock. */
  readonly step: (CanaryStep & { readonly index: number; readonly ageMs: number }) | null
}

/** What to do with a canary. With `hold`, its step waits for an operator. `reason` has the figures. */
export type CanaryResult = {
  readonly kind: 'fail' | 'hold' | 'end-step'
  readonly reason: string
} | null

/** A new leader watches a step for this long, even if its time is over. */
const minWatchMs = 30_000
/** A doubt that has lasted this long is reported without waiting for the end of the step. */
const maxDoubtMs = 30_000
/**
 * Shortest time for which a step must be watched before its latency counts. In a shorter step, the
 * cold start of a good version can make most responses slow.
 */
const minLatencyWatchMs = 110_000

/** Age of a step at its first round above which the step counts as begun under another leader. */
const maxUnseenMs = 10_000

const noFigures: CanaryFigures = { counts: noCounts, totals: noCounts }

/**
 * Judges one canary. It must pass with the figures of the cluster, with those of each node, and with
 * those of the cluster without each node. So no node can hide the failures that the others see, even
 * if each of those has too little traffic to judge by itself.
 */
export class CanaryJudge {
  readonly #ofCluster = new CanaryTest('cluster')
  /** By node id, the test of that node alone, and the test of the cluster without it. */
  readonly #ofNodes = new Map<string, Readonly<Record<'alone' | 'without', CanaryTest>>>()
  #step = { index: -1, counts: noCounts, watchedMs: 0, isInherited: false }
  /** The new version has responded while the stable one had a share too. */
  #wasCompared = false
  #doubtMs = 0
  #failure: string | null = null

  /**
   * Takes the next round of figures, and returns what to do with the canary, or null to go on. A
   * failure is final, and is also found while the step is held.
   */
  judge(round: CanaryRound): CanaryResult {
    // A subtraction from the total would lose the others' counts beside a very large one.
    const sumsFromEnd = [noFigures]
    for (const node of round.nodes.toReversed()) {
      sumsFromEnd.push(addFigures(sumsFromEnd.at(-1) ?? noFigures, node))
    }
    const totals = sumsFromEnd.at(-1)?.totals ?? noCounts
    if (round.percent < 100) this.#wasCompared = countResponses(totals.canary) > 0

    // At 100 %, the only client may just have begun to request what fails in any version. It decides
    // only if there was no fairer comparison, because a broken version then has all the traffic.
    const singleClients = listSingleClients(totals, round.percent < 100 || !this.#wasCompared)
    const findings = round.percent > 0 ? this.#test({ ...round, singleClients }, sumsFromEnd) : []
    this.#failure ??= findings.find(({ kind }) => kind === 'fail')?.reason ?? null
    if (this.#failure !== null) return { kind: 'fail', reason: this.#failure }
    if (round.isHeld) return null

    const isOver = this.#followStep(round)
    const { counts } = this.#step
    // The good responses of an earlier step must not hide what has happened in this one.
    const ofStep = findDoubt(counts, { ...round, singleClients, isPart: false })
    const doubts: CanaryDoubt[] = findings.filter((finding) => finding.kind === 'doubt')
    if (ofStep !== null) doubts.push(ofStep)
    const lasting = doubts.find(({ isLasting }) => isLasting)
    this.#doubtMs = lasting === undefined ? 0 : this.#doubtMs + round.elapsedMs
    const isDue = isOver || (round.step !== null && this.#doubtMs >= maxDoubtMs)
    const doubt = lasting ?? doubts[0]
    if (isDue && doubt !== undefined) return { kind: 'hold', reason: doubt.reason }

    if (!isOver) return null
    const difference = this.#findDifference(round, totals, singleClients)
    if (difference !== null) return { kind: 'hold', reason: difference }
    if (
      round.isLastStep === true &&
      round.checks !== 'none' &&
      countSent(outcomesOfPair(totals).canary) === 0
    ) {
      return { kind: 'hold', reason: 'the ingress saw no traffic for the new version' }
    }

    const ignored = findings.find(({ kind }) => kind === 'ignored')
    const note = ignored ? `; ${ignored.reason}, but only for one client address` : ''
    return { kind: 'end-step', reason: `${describePair(counts)}${note}` }
  }

  /**
   * Returns a difference between the versions that keeps the step from ending, or null. The totals
   * mix steps with different shares, so they only stand in: for the stable version at 100 %, and
   * for the part of a step that an earlier leader saw.
   */
  #findDifference(
    { checks, percent, lacksListener }: CanaryRound,
    totals: VersionPair,
    singleClients: readonly ClientRows[],
  ): string | null {
    if (checks === 'none') return null
    if (lacksListener === true && totals.canary.requests === 0) {
      return 'the new version listens on no port, and the old one does'
    }
    const { counts, isInherited, watchedMs } = this.#step
    const judgesLatency = checks !== 'errors' && watchedMs >= minLatencyWatchMs
    const ofStep = percent === 100 ? { ...counts, stable: totals.stable } : counts
    return (
      findDifference(ofStep, singleClients, judgesLatency ? firstSlowBucket(totals) : undefined) ??
      (isInherited ? findDifference(totals, singleClients) : null)
    )
  }

  /**
   * Runs the tests of the cluster, of each node, and of the cluster without each node.
   *
   * @param sumsFromEnd - The figures of no node, of the last node, of the last two, and so on.
   */
  #test(
    round: CanaryRound & { readonly singleClients: readonly ClientRows[] },
    sumsFromEnd: CanaryFigures[],
  ): CanaryFinding[] {
    const findings: CanaryFinding[] = []
    const run = (test: CanaryTest, figures: CanaryFigures, place: string): void => {
      const finding = test.test({ ...round, ...figures })
      if (finding !== null) findings.push({ ...finding, reason: `${place}${finding.reason}` })
    }
    run(this.#ofCluster, sumsFromEnd.pop() ?? noFigures, '')
    let earlier = noFigures
    for (const node of round.nodes) {
      const { alone, without } = this.#ofNodes.getOrInsertComputed(node.id, () => ({
        alone: new CanaryTest('part'),
        without: new CanaryTest('part'),
      }))
      run(alone, node, `on ${node.name}, `)
      const others = addFigures(earlier, sumsFromEnd.pop() ?? noFigures)
      run(without, others, `on the nodes other than ${node.name}, `)
      earlier = addFigures(earlier, node)
    }
    return findings
  }

  /** Adds the round to the current step, and returns whether the step's time is over. */
  #followStep({ step, nodes, elapsedMs, isComplete, checks, tasks }: CanaryRound): boolean {
    if (step === null) return false
    const { index, durationMs, ageMs } = step
    // The time before the first round of a step is not known to belong to it.
    if (this.#step.index !== index) {
      this.#step = { index, counts: noCounts, watchedMs: 0, isInherited: ageMs > maxUnseenMs }
      return false
    }
    const isWatched = (isComplete || checks === 'none') && tasks.length > 0
    const watchedMs = this.#step.watchedMs + (isWatched ? elapsedMs : 0)
    const counts = sumPairs([this.#step, ...nodes].map((each) => each.counts))
    this.#step = { ...this.#step, counts, watchedMs }
    if (durationMs === null || !isWatched) return false
    return watchedMs >= durationMs || (ageMs >= durationMs && watchedMs >= minWatchMs)
  }
}

const addFigures = (left: CanaryFigures, right: CanaryFigures): CanaryFigures => ({
  counts: addPairs(left.counts, right.counts),
  totals: addPairs(left.totals, right.totals),
})
