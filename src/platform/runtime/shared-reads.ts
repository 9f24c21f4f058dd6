/**
 * Returns a function that runs `read` one at a time. The calls during a read share the next one, so each gets
 * a result that is no older than the call, and many callers cost two reads.
 */
export function shareReads<Result>(read: () => Promise<Result>): () => Promise<Result> {
  let last: Promise<unknown> = Promise.resolve()
  let next: Promise<Result> | null = null
  return () => {
    if (next !== null) return next
    next = last.then(() => {
      next = null
      return read()
    })
    last = next.catch(() => {})
    return next
  }
}
