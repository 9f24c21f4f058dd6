import { labelOf } from '#model/cluster/constraint.ts'
import type { Candidate, TaskRequirements } from './filters.ts'
import { spreadCount } from './node-ranking.ts'

/**
 * Applies spread preferences: keeps the eligible nodes in the branches with the fewest tasks of the
 * service. The first preference partitions the nodes by the value of a label, and each further one
 * partitions every branch again. Nodes without the label form one branch. Tasks on ineligible nodes
 * count for their branch too.
 */
export function applySpreadPreferences(
  eligible: readonly Candidate[],
  requirements: TaskRequirements,
  all: readonly Candidate[],
): readonly Candidate[] {
  let chosen = eligible
  const path: string[] = []
  for (const descriptor of requirements.spec.spreadDescriptors) {
    path.push(descriptor)
    const branches = new Map<Candidate, string>()
    const branchOf = (candidate: Candidate): string =>
      branches.getOrInsertComputed(candidate, ({ node }) =>
        JSON.stringify(path.map((label) => labelOf(node, label) ?? '')),
      )
    const counts = new Map<string, number>()
    for (const candidate of all) {
      const count = spreadCount(candidate, requirements)
      counts.set(branchOf(candidate), (counts.get(branchOf(candidate)) ?? 0) + count)
    }
    const countOf = (candidate: Candidate): number => counts.get(branchOf(candidate)) ?? 0
    const fewest = Math.min(...chosen.map(countOf))
    chosen = chosen.filter((candidate) => countOf(candidate) === fewest)
  }
  return chosen
}

/** Whether a spread descriptor names a label. As in Swarm, any other has no effect. */
export const isLabelDescriptor = (descriptor: string): boolean =>
  /^(?:node|engine)\.labels\..+$/i.test(descriptor)
