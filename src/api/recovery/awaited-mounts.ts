// Keeps the services of included mounts stopped during a recovery. Such a mount has no home that a task could
// wait for, and a task would start on an empty folder, which the next backup would then store.
import type { Change, NewObject } from '#mesh/catalog/types.ts'
import { includedMountsOf, sourceOnNode } from '#model/backup/planning/included-mounts.ts'
import { repositoriesOf, repositoryKind } from '#model/backup/repository.ts'
import { toJson, typedBody } from '#model/catalog-object.ts'
import { stoppedLabel } from '#model/labels/service-labels.ts'
import { nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import type { LostMount } from '#model/responses/recovery.ts'
import { servicesOf, type ServiceView } from '#model/service.ts'
import { classifyMounts } from '#model/volumes/mounts.ts'
import type { ClusterSnapshot } from '../cluster/snapshot-file.ts'
import { bodiesOf, savedNodesOf, savedServicesOf } from './recovery-plan.ts'
import { effectiveSpecOf } from '#model/anonymous-volumes.ts'

/** Sets `AwaitedBy` in the repository of each mount that has backups and was still in use. */
export function withAwaitedMounts(snapshot: ClusterSnapshot): ClusterSnapshot {
  const services = savedServicesOf(snapshot)
  const nodes = savedNodesOf(snapshot)
  const objects = snapshot.objects.map((object): NewObject => {
    if (object.kind !== repositoryKind) return object
    const body = typedBody(repositoryKind, object)
    const {
      Mount,
      Backups,
      NextAtMs,
      Run,
      Outcomes: { restore: _earlier, ...Outcomes },
    } = body
    if (Mount === undefined || body.DumpOf || Backups.length === 0) return object
    // The node is missing if this is the state of a recovery that has not ended.
    const node = nodes.find(({ id }) => id === Mount.Node)
    if (node === undefined || (NextAtMs ?? Run) === undefined) return object
    const isUser = (service: ServiceView): boolean =>
      [...includedMountsOf(service), ...classifyMounts(effectiveSpecOf(service.body))].some(
        (mount) => sourceOnNode({ service, mount }, node) === Mount.Source,
      )
    const AwaitedBy = services.filter((it) => !it.mesh.isStopped && isUser(it)).map(({ id }) => id)
    return { ...object, body: toJson({ ...body, Outcomes, AwaitedBy }) }
  })
  return { ...snapshot, objects }
}

/** Changes the creation of each service that waits for a mount, so that it arrives stopped. */
export function withStoppedServices(
  snapshot: ClusterSnapshot,
  changes: readonly Change[],
): Change[] {
  const waiting = new Set(
    bodiesOf(snapshot, repositoryKind).flatMap(({ AwaitedBy = [], Outcomes }) =>
      Outcomes.restore?.Result === 'succeeded' ? [] : AwaitedBy,
    ),
  )
  return changes.map((change) => {
    if (
      change.kind !== 'create' ||
      change.object.kind !== 'service' ||
      !waiting.has(change.object.id)
    ) {
      return change
    }
    const body = typedBody('service', change.object)
    const Spec = { ...body.Spec, Labels: { ...body.Spec.Labels, [stoppedLabel]: 'true' } }
    return { ...change, object: { ...change.object, body: toJson({ ...body, Spec }) } }
  })
}

/** Lists the mounts of a recovery, once its state is in the catalog. */
export function lostMountsOf({ catalog, observed }: ClusterView): LostMount[] {
  const named = Map.groupBy(repositoriesOf(catalog), ({ Volume }) => Volume?.Name ?? '')
  return [...named].flatMap(([Name, repositories]) => {
    const source = repositories.find(({ AwaitedBy }) => AwaitedBy)?.Mount?.Source
    if (source === undefined) return []
    const ids = repositories.flatMap(({ AwaitedBy = [] }) => AwaitedBy)
    const users = servicesOf(catalog).filter(({ id }) => ids.includes(id))
    const waiting = users.filter(({ mesh }) => mesh.isStopped)
    const node = nodesOf(catalog).find(({ name }) => `${source}@${name}` === Name)
    return {
      Name,
      Services: waiting.map(({ name }) => name),
      // The operator may have started a service on data of their own choice.
      IsSettled:
        waiting.length < users.length ||
        repositories.some(({ Outcomes }) => Outcomes.restore?.Result === 'succeeded'),
      HasData: node !== undefined && observed.volumes.get(node.id)?.get(source)?.hasData === true,
    }
  })
}
