// The homes' part of making a restore point and of comparing data with it, as `src/node/restore-points` does it,
// without data.
import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import type { Random } from '#mesh/base/random.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { ClusterView } from '#model/observed.ts'
import { comparedMembersOf } from '#model/service-deploy.ts'
import { homesOf, restorePointsOf } from '#model/volumes/restore-point.ts'
import { volumeById } from '#model/volumes/volume.ts'

interface SimulatedRestorePointsDeps {
  readonly id: NodeId
  readonly view: () => ClusterView
  /** Its timers stop when the daemon crashes. */
  readonly clock: Clock
  readonly random: Random
  readonly publish: (key: string, value: Json | null) => void
  readonly failsToCopy: () => boolean
}

/** A phase of a restore point, or the comparison for a service. */
interface Request {
  readonly step: number
  readonly isComparison: boolean
}

const periodMs = 500

/** Answers each request after a while. One comparison in five finds a change. */
export function performRestorePoints(deps: SimulatedRestorePointsDeps): void {
  const { id, view, clock, random, publish } = deps
  /** By the id of the request: the step that has been answered. */
  const answered = new Map<string, number>()
  clock.every(periodMs, () => {
    const requests = requestsOf(view().catalog, id)
    for (const [key, step] of answered) {
      if (requests.get(key)?.step === step) continue
      answered.delete(key)
      publish(`restore-point/${key}`, null)
    }

    for (const [key, { step, isComparison }] of requests) {
      if (answered.has(key) || random.below(3) > 0) continue
      const comparison = {
        digest: random.below(5) === 0 ? `changed at ${step}` : '',
        listing: 'list',
      }
      const copy = deps.failsToCopy() ? { error: 'input/output error' } : {}
      answered.set(key, step)
      publish(`restore-point/${key}`, { step, ...(isComparison ? comparison : copy) })
    }
  })
}

function requestsOf(catalog: CatalogReader, home: NodeId): Map<string, Request> {
  const points = restorePointsOf(catalog)
    .map(([, point]) => point)
    .filter((point) => homesOf(point).includes(home))

  const requests = new Map<string, Request>()
  for (const { Id, Phase, Step: step } of points) {
    if (Phase === 'copying' || Phase === 'finishing') {
      requests.set(Id, { step, isComparison: false })
    }
  }
  for (const { id, body } of comparedMembersOf(catalog)) {
    const { Volumes = [], Listed = [], Step: step = 0 } = body.Deploy.Comparison ?? {}
    const ids = [...Volumes, ...Listed.map(({ ID }) => ID)]
    if (ids.some((it) => volumeById(catalog, it)?.home === home)) {
      requests.set(id, { step, isComparison: true })
    }
  }
  return requests
}
