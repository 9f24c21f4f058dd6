import { closest, distance } from 'fastest-levenshtein'

/**
 * The most characters of a text that are compared. It bounds the cost for hostile input, because a
 * comparison takes time in proportion to both lengths.
 */
const maxComparedLength = 200

const truncate = (text: string): string => text.slice(0, maxComparedLength)

/**
 * Finds the candidate with the smallest Levenshtein distance to `input`, for a "did you mean" hint.
 * The first candidate wins a tie.
 *
 * @returns The candidate, or null if there are none.
 */
export function closestMatch(input: string, candidates: readonly string[]): string | null {
  const truncated = candidates.map(truncate)
  return candidates[truncated.indexOf(closest(truncate(input), truncated))] ?? null
}

/** Like `closestMatch`, but null if more than half of `input` would have to change. */
export function nearMatch(input: string, candidates: readonly string[]): string | null {
  const match = closestMatch(input, candidates)
  const text = truncate(input)
  return match !== null && distance(text, truncate(match)) * 2 <= text.length ? match : null
}

/** Returns a hint for an unknown service, whose name may be that of a stack or lack the stack's prefix. */
export function similarServicesHint(name: string, services: readonly string[]): string | null {
  const names = services.toSorted()
  const inStacks = names.filter((it) => it.endsWith(`_${name}`) || it.startsWith(`${name}_`))
  const similar = inStacks.slice(0, 5).join(' or ') || nearMatch(name, names)
  return similar === null ? null : `did you mean ${similar}?`
}
