/** What one pass proposes at most: a transaction stays small, and the next pass does the rest. */
export const changesPerPass = 500

/**
 * Longest JSON text of one pass, in UTF-16 code units of at most 3 bytes each. Every task carries a
 * copy of its spec, so a few large tasks could exceed the 2 MiB of a transaction.
 */
export const maxPassLength: number = 640 * 1024
