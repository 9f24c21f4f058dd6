// Lists, counts and causes, as meshd's messages write them.

const maxListed = 5

/** Lists distinct names as `a, b and c`. A long list ends with the number of the others. */
export function listOf(names: readonly string[]): string {
  const all = [...new Set(names)]
  const shown =
    all.length > maxListed + 1
      ? [...all.slice(0, maxListed), `${all.length - maxListed} more`]
      : all
  return shown.length < 2 ? shown.join('') : `${shown.slice(0, -1).join(', ')} and ${shown.at(-1)}`
}

/** Returns `1 node` or `2 nodes`. */
export const countOf = (count: number, noun: string): string =>
  `${count} ${noun}${count === 1 ? '' : 's'}`

/** Returns the distinct names of nodes. */
export const namesOf = (nodes: readonly { readonly name: string }[]): string[] => [
  ...new Set(nodes.map(({ name }) => name)),
]

/** Joins a problem and its cause. */
export const withCause = (what: string, why = ''): string => (why === '' ? what : `${what}: ${why}`)
