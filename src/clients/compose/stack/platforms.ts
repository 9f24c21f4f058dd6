// Which platform of an image a cluster needs.
import { normalizeArchitecture } from '#model/cluster/constraint.ts'
import type { NodeDescription } from '#model/docker.ts'

/**
 * Sorts platforms such as `linux/arm64` by the number of nodes that have them, most first. Without
 * `named` platforms, it sorts those of all nodes that have an engine.
 */
export function rankPlatforms(
  named: readonly string[],
  nodes: readonly Pick<NodeDescription, 'Platform' | 'Runtime'>[],
): string[] {
  const present = nodes
    .filter(({ Runtime }) => Runtime !== 'process')
    .map(({ Platform }) => `${Platform.OS}/${normalizeArchitecture(Platform.Architecture)}`)
  const countOf = (platform: string): number =>
    present.filter((each) => `${platform}/`.startsWith(`${each}/`)).length
  const candidates = named.length > 0 ? named : [...new Set(present)].sort()
  return candidates.toSorted((a, b) => countOf(b) - countOf(a))
}
