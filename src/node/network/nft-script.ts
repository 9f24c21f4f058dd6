// nftables tables as data, and the `nft -f` scripts that create or change them. Pure.

/** A named set, or a map if its type has the form `key : value`. */
interface NftSet {
  readonly type: string
  /** Whether elements may be prefixes. They must not overlap. */
  readonly hasIntervals?: boolean
  /** Rules add its elements, which expire. */
  readonly isDynamic?: boolean
  /** The most elements that it holds. */
  readonly size?: number
  readonly elements: readonly string[]
}

/** A chain. Its hook is fixed for its name. */
export interface NftChain {
  /**
   * Where a base chain is hooked in, such as `type filter hook forward priority -10`. Other chains
   * have none.
   */
  readonly hook?: string
  readonly rules: readonly string[]
}

/** The whole content of one table. */
export interface NftTable {
  readonly sets: Readonly<Record<string, NftSet>>
  readonly chains: Readonly<Record<string, NftChain>>
}

/** Tables by `family name`, such as `ip mesh`. Null means that the table must not exist. */
export type Ruleset = Readonly<Record<string, NftTable | null>>

/** Builds the set of the holders' IPv4 addresses. */
export const addressSet = (holders: readonly { readonly address: string }[]): NftSet => ({
  type: 'ipv4_addr',
  elements: holders.map(({ address }) => address),
})

const emptyTable: NftTable = { sets: {}, chains: {} }

/**
 * Returns the script that leads from one ruleset to the next. nft applies a script as one
 * transaction, so no packet sees a state in between.
 *
 * @param current - What the kernel has. A table that it omits is replaced whatever it holds.
 * @returns An empty string if nothing differs.
 */
export function nftScript(current: Ruleset, next: Ruleset): string {
  return Object.entries(next)
    .flatMap(([name, table]) => {
      const known = current[name]
      if (known === table) return []
      if (known && table) return changeTable(name, known, table)
      // `delete` alone fails if the table does not exist.
      const removal = [`add table ${name}`, `delete table ${name}`]
      if (table === null) return removal
      return [...removal, `add table ${name}`, ...changeTable(name, emptyTable, table)]
    })
    .map((line) => `${line}\n`)
    .join('')
}

/**
 * Returns the nft commands that turn one version of a table into the next. Chains are added before
 * the rules and elements that refer to them, and deleted after those.
 */
function changeTable(table: string, current: NftTable, next: NftTable): string[] {
  const declarations: string[] = []
  const contents: string[] = []
  for (const [name, { type, hasIntervals, isDynamic, size, elements }] of Object.entries(
    next.sets,
  )) {
    const before = current.sets[name]?.elements
    const kind = type.includes(':') ? 'map' : 'set'
    const flags = hasIntervals ? ' flags interval;' : isDynamic ? ' flags dynamic,timeout;' : ''
    const limit = size === undefined ? '' : ` size ${size};`
    if (!before) declarations.push(`add ${kind} ${table} ${name} { type ${type};${flags}${limit} }`)

    const old = new Set(before)
    const wanted = new Set(elements)
    const removed = [...old.difference(wanted)].map((element) => element.replace(/ : .*/, ''))
    const added = [...wanted.difference(old)]
    if (removed.length > 0) {
      contents.push(`delete element ${table} ${name} { ${removed.join(', ')} }`)
    }
    if (added.length > 0) contents.push(`add element ${table} ${name} { ${added.join(', ')} }`)
  }

  for (const [name, { hook, rules }] of Object.entries(next.chains)) {
    const before = current.chains[name]?.rules
    if (before?.join('\n') === rules.join('\n')) continue
    if (before) contents.push(`flush chain ${table} ${name}`)
    else declarations.push(`add chain ${table} ${name}${hook === undefined ? '' : ` { ${hook}; }`}`)
    contents.push(...rules.map((rule) => `add rule ${table} ${name} ${rule}`))
  }

  const gone = (kind: 'chains' | 'sets'): string[] =>
    Object.keys(current[kind]).filter((name) => !(name in next[kind]))
  return [
    ...declarations,
    ...contents,
    ...gone('chains').map((name) => `flush chain ${table} ${name}`),
    ...gone('sets').map((name) => `delete set ${table} ${name}`),
    ...gone('chains').map((name) => `delete chain ${table} ${name}`),
  ]
}

/**
 * Picks one base chain of each table, which shows whether the table was flushed or deleted. Listing
 * whole tables would cost in proportion to the number of services.
 */
export function sampleChains(
  ruleset: Ruleset,
): { table: string; chain: string; ruleCount: number }[] {
  return Object.entries(ruleset).flatMap(([table, content]) =>
    Object.entries(content?.chains ?? {})
      .filter(([, { hook, rules }]) => hook !== undefined && rules.length > 0)
      .map(([chain, { rules }]) => ({ table, chain, ruleCount: rules.length }))
      .slice(0, 1),
  )
}
