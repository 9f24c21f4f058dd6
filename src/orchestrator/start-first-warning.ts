import { SeededRandom } from '../../mesh/base/random.ts'
import type { ClusterView } from '../model/observed.ts'
import type { ServiceView } from '../model/service.ts'
import { isOutdated } from './task-dirty.ts'
import { Placement } from '../scheduler/scheduler.ts'
import { ChangeSet } from './change-set.ts'

/**
 * Tells the operator that `start-first` cannot be kept for this spec and falls back to stop-first.
 *
 * @param service - The service as it will be stored; `view` still holds its former state.
 * @returns The warning, or null if old and new tasks can run side by side.
 */
export function startFirstWarning(view: ClusterView, service: ServiceView): string | null {
  if (service.rollout.order !== 'start-first') return null
  const port = service.template.hostPorts.find(({ publishedPort }) => publishedPort > 0)
  if (port !== undefined) {
    const where = service.mode.kind === 'global' ? '' : ' unless another node is free'
    const name = `${port.publishedPort}/${port.protocol}`
    return `start-first falls back to stop-first${where}: two tasks on one node cannot share host-mode port ${name}. Publish it in ingress mode to update without a gap`
  }
  if (!lacksRoom(view, service)) return null
  return 'start-first falls back to stop-first: the reservations leave no room for a new task beside the old one. Lower them or add a node to update without a gap'
}

function lacksRoom(view: ClusterView, service: ServiceView): boolean {
  // The random choice between fitting nodes and the time do not affect the answer.
  const sheet = new ChangeSet(view, { nowMs: 0, random: new SeededRandom(0) })
  const placement = new Placement(sheet, view.observed)
  return sheet.tasksOf(service.id).some((old) => {
    if (!old.isRunnable || old.node === null) return false
    if (!isOutdated(old, service, sheet.node(old.node))) return false
    const needs = { serviceId: service.id, spec: service.template, slot: old.slot }
    if (placement.refusalOn(old.node, needs) === null) return false
    if (placement.refusalOn(old.node, { ...needs, replaces: old }) !== null) return false
    return service.mode.kind === 'global' || placement.choose(needs).kind === 'none'
  })
}
