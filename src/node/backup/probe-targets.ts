// Tries the backup targets from this manager, for the doctor and before a target is stored.

import type { Clock } from '#mesh/base/clock.ts'
import { isFault } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { accessTo } from '#model/backup/planning/grants.ts'
import { stateRepositoryName } from '#model/backup/repository.ts'
import { explainRemovedStore } from '#model/backup/store-node.ts'
import { backupTargetsOf } from '#model/backup/target.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import type { TargetProblem } from '#model/diagnosis/observations.ts'
import { toNodeError } from '#model/node-errors.ts'
import type { NodeStreams } from '../streams/node-streams.ts'
import { repositoryPassword, toRepository, type Repository } from './repository.ts'
import { Restic } from './restic.ts'
import { checkTarget, checkWrites, openTargetSession } from './target-session.ts'

/** Time limit for probing all targets. A node's whole observation may take 10 s. */
const probeTimeoutMs = 8000

/**
 * Returns a problem for each backup target that this manager cannot reach. A missing program is not
 * reported here. A worker has no targets.
 */
export async function probeTargets(
  catalog: CatalogReader,
  streams: Pick<NodeStreams, 'open'>,
  clock: Clock,
): Promise<TargetProblem[]> {
  const targets = backupTargetsOf(catalog)
  if (targets.length === 0) return []
  using limit = deadline(clock, probeTimeoutMs)
  const problems = await Promise.all(
    targets.map(async (target) => {
      // The status of each backup says that.
      if (explainRemovedStore(catalog, target) !== null) return []
      const access = accessTo(catalog, target, stateRepositoryName, repositoryPassword)
      const problem = (state: string): TargetProblem => ({
        target: target.Name,
        text: `backup target ${target.Name} ${state}`,
      })
      try {
        if (await hasRepository(toRepository(access, streams), limit.signal)) return []
        return problem(`does not have its repository ${stateRepositoryName}`)
      } catch (error) {
        if (isFault(error, 'backup/program-missing')) return []
        if (limit.signal.aborted) {
          return problem(
            `is slow or silent: its check did not end within ${probeTimeoutMs / 1000} s`,
          )
        }
        const { text, remedy } = toNodeError(error)
        return { ...problem(`cannot be reached: ${text}`), ...(remedy && { remedy }) }
      }
    }),
  )
  return problems.flat()
}

/**
 * Whether the repository exists on its target. It asks through rclone, as a worker's requests do,
 * or through restic if rclone is missing or too old.
 *
 * @throws MeshError if the target cannot be used.
 */
export async function hasRepository(repository: Repository, signal: AbortSignal): Promise<boolean> {
  try {
    await using session = await openTargetSession(repository, 'read', signal)
    return (await checkTarget(session, repository, 'keys', signal)).size > 0
  } catch (error) {
    if (!isFault(error, 'backup/program-missing')) throw error
    return await new Restic(repository, { signal }).exists()
  }
}

/**
 * Tries the requests of a worker's backup. Without rclone it tries only to read, because a cluster
 * that has no workers needs no rclone.
 *
 * @throws MeshError if the target cannot be used.
 */
export async function probeRepository(repository: Repository, signal: AbortSignal): Promise<void> {
  await hasRepository(repository, signal)
  if (repository.isReadOnly) return
  await checkWrites(repository, signal).catch((error: unknown) => {
    if (!isFault(error, 'backup/program-missing')) throw error
  })
}
