// Keeps `restic unlock` from removing the lock of a run that goes on. restic takes a lock of its own host for
// stale unless it can signal that process, and a confined one can signal none. Without its lock, a prune
// could run beside a repair of the index, which would then list deleted data.
import type { Repository } from './repository.ts'

interface LockUsers {
  holders: number
  readonly unlocks: Set<Promise<unknown>>
}

/** The commands that lock a repository. */
const lockingCommands = new Set(['backup', 'check', 'forget', 'prune', 'rebuild-index'])

/** By repository, while this daemon runs such a command or `unlock` on it. */
const users = new Map<string, LockUsers>()

/**
 * Runs one command of restic. One that takes a lock waits for each `unlock` that has begun.
 *
 * @returns Null for an `unlock` that was left out, because another run has or takes a lock.
 */
export async function guardLocks<T>(
  { address, name }: Repository,
  command: string,
  run: () => Promise<T>,
): Promise<T | null> {
  if (command !== 'unlock' && !lockingCommands.has(command)) return run()
  const key = `${address} ${name}`
  const entry = users.getOrInsertComputed(key, () => ({ holders: 0, unlocks: new Set() }))
  using scope = new DisposableStack()
  scope.defer(() => void (entry.holders + entry.unlocks.size === 0 && users.delete(key)))
  if (command === 'unlock') {
    if (entry.holders > 0) return null
    const running = run()
    entry.unlocks.add(running)
    scope.defer(() => void entry.unlocks.delete(running))
    return await running
  }
  entry.holders++
  scope.defer(() => void entry.holders--)
  await Promise.allSettled(entry.unlocks)
  return await run()
}
