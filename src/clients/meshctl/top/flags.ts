/** The values of `--sort`. In the live table, the first letter of each is its key. */
export const sortKeys = ['cpu', 'memory', 'open', 'requests', 'p95', 'errors', 'name'] as const

export type TopSortKey = (typeof sortKeys)[number]

export interface TopFlags {
  readonly tasks?: boolean
  readonly nodes?: boolean
  readonly routes?: boolean
  readonly sort: TopSortKey
  readonly stream: boolean
  readonly interval?: string
  readonly format?: string
}
