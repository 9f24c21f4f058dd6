// Decides whether a canary has failed, and when its step is over.
import type { CanaryStep } from '#model/labels/traffic-labels.ts'
import { addVersionCounts, emptyVersionCount } from '#model/traffic/figures.ts'
import {
  addPairs,
  CanaryTest,
  describePair,
  sumPairs,
  type CanaryConditions,
  type CanaryFigures,
} from './canary-test.ts'

/** One round of figures about a canary. */
export interface CanaryRound extends CanaryConditions {
  /** Every node, also one without traffic. */
  readonly nodes: readonly (CanaryFigures & { readonly id: string; readonly name: string })[]
  /** Every node has reported. */
  readonly isComplete: boolean
  /** Null while the tasks of the step start. `ageMs` is by the wall clock. */
  readonly step: (CanaryStep & { readonly index: number; readonly ageMs: number }) | null
}

/** What to do with a canary. `reason` has the figures. */
export type CanaryResult = { readonly kind: 'fail' | 'end-step'; readonly reason: string } | null

/** A new leader watches a step for this long, even if its time is over. */
const minWatchMs = 30_000

const noFigures: CanaryFigures = { counts: sumPairs([]), baseline: emptyVersionCount('') }

/**
 * Judges one canary. It must pass with the figures of the cluster, with those of each node, and with
 * those of the cluster without each node. So no node can hide the failures that the others see, even
 * if each of those has too little traffic to judge by itself.
 */
export class CanaryJudge {
  readonly #ofCluster = new CanaryTest('cluster')
  /** By node id. */
  readonly #ofNodes = new Map<string, Readonly<Record<'alone' | 'without', CanaryTest>>>()
  #step = { index: -1, counts: noFigures.counts, watchedMs: 0 }
  #failure: string | null = null

  /** Takes the next round. A failure is final. */
  judge(round: CanaryRound): CanaryResult {
    if (round.checks !== 'none' && round.percent > 0) this.#failure ??= this.#test(round)
    if (this.#failure !== null) return { kind: 'fail', reason: this.#failure }
    return this.#followStep(round)
  }

  #test(round: CanaryRound): string | null {
    const { nodes } = round
    // A subtraction from the total would lose the others' counts beside a very large one.
    const sumsFromEnd = [noFigures]
    for (const node of nodes.toReversed())
      sumsFromEnd.push(addFigures(sumsFromEnd.at(-1) ?? noFigures, node))
    const failure = this.#ofCluster.test({ ...round, ...(sumsFromEnd.pop() ?? noFigures) })
    if (failure !== null) return failure
    let earlier = noFigures
    for (const node of nodes) {
      const { alone, without } = this.#ofNodes.getOrInsertComputed(node.id, () => ({
        alone: new CanaryTest('part'),
        without: new CanaryTest('part'),
      }))
      const onNode = alone.test({ ...round, ...node })
      if (onNode !== null) return `on ${node.name}, ${onNode}`
      const others = addFigures(earlier, sumsFromEnd.pop() ?? noFigures)
      const onOthers = without.test({ ...round, ...others })
      if (onOthers !== null) return `on the nodes other than ${node.name}, ${onOthers}`
      earlier = addFigures(earlier, node)
    }
    return null
  }

  #followStep({ step, nodes, elapsedMs, isComplete, checks, tasks }: CanaryRound): CanaryResult {
    if (step === null) return null
    const { index, durationMs, ageMs } = step
    // The time before the first round of a step is not known to belong to it.
    if (this.#step.index !== index) {
      this.#step = { index, counts: noFigures.counts, watchedMs: 0 }
      return null
    }
    const isWatched = (isComplete || checks === 'none') && tasks.length > 0
    const watchedMs = this.#step.watchedMs + (isWatched ? elapsedMs : 0)
    const counts = sumPairs([this.#step, ...nodes].map((each) => each.counts))
    this.#step = { index, counts, watchedMs }
    if (durationMs === null || !isWatched) return null
    const isOver = watchedMs >= durationMs || (ageMs >= durationMs && watchedMs >= minWatchMs)
    return isOver ? { kind: 'end-step', reason: describePair(this.#step.counts) } : null
  }
}

const addFigures = (left: CanaryFigures, right: CanaryFigures): CanaryFigures => ({
  counts: addPairs(left.counts, right.counts),
  baseline: addVersionCounts(left.baseline, right.baseline),
})
