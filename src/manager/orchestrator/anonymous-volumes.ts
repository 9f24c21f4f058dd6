// Keeps the anonymous volumes of the single replicas that `meshctl stack deploy` has made.
//
// A node holds back a new container that has a `VOLUME` of its image, and reports the path. The leader
// notes it in the service, and replaces the task by one with a named volume, which gets a home as any
// other. A task that has started stays, and its node takes the files over.
import type { Mount } from '#model/container-spec.ts'
import type { KeptPath, Task } from '#model/docker.ts'
import { cleanPath } from '#model/formats/posix-path.ts'
import { isRollback, releaseNumberOf, type ServiceView } from '#model/service.ts'
import { isUnstarted, type TaskView } from '#model/task.ts'
import {
  anonymousPathsOf,
  isCacheMount,
  isCacheOfImage,
  mayKeepAnonymous,
  mountAt,
  namedAnonymousMountsOf,
} from '#model/anonymous-volumes.ts'
import { homeSlotOf, keepsVolumes } from '../homes/kept-mounts.ts'
import type { ChangeSet } from './change-set.ts'

const maxKeptPaths = 32

/** Whether a service's new anonymous volumes are to be kept. Those that are kept already stay so. */
const wantsKeeping = ({ body: { Spec } }: ServiceView): boolean =>
  releaseNumberOf(Spec) > 0 && mayKeepAnonymous(Spec)

const isSingle = ({ mode }: ServiceView): boolean =>
  mode.kind === 'replicated' && mode.replicas <= 1

/** Returns the fields of a new task that concern its anonymous volumes. */
export function anonymousVolumesOfNewTask(
  changeSet: ChangeSet,
  service: ServiceView,
  slot: number,
): Pick<Task, 'AnonymousVolumes' | 'IsRollback' | 'ReportsImageVolumes'> {
  const AnonymousVolumes = mountsOfSlot(changeSet, service, slot)
  return {
    ...(AnonymousVolumes.length > 0 && { AnonymousVolumes }),
    ...(AnonymousVolumes.length > 0 && isRollback(service.body) && { IsRollback: true }),
    ...(wantsKeeping(service) && keepsVolumes(changeSet) && { ReportsImageVolumes: true }),
  }
}

/** Further replicas get none, because they could share the volume with the replica that has the data. */
function mountsOfSlot(changeSet: ChangeSet, service: ServiceView, slot: number): readonly Mount[] {
  if (service.body.KeptPaths === undefined) return []
  const hasData = isSingle(service) || slot === (homeSlotOf(changeSet, service) ?? slot)
  return hasData ? namedAnonymousMountsOf(service.body) : []
}

/**
 * Notes the new paths of the services in scope, and gives their volumes to the tasks that have started.
 *
 * @returns The tasks that must be replaced, because they would start without such a volume.
 */
export function keepAnonymousVolumes(changeSet: ChangeSet): TaskView[] {
  const replaced: TaskView[] = []
  for (const current of changeSet.services()) {
    const tasks = changeSet.tasksOf(current.id).filter((it) => it.isRunnable && !it.hasEnded)
    const started = tasks.filter((task) => !isUnstarted(task))
    // In the middle of a start-first update or of a scale-down, it is open which task has the data.
    const slots = new Set(started.map(({ slot }) => slot))
    const isSettled = slots.size === started.length && !(isSingle(current) && slots.size > 1)
    const service = isSettled ? withNewPaths(changeSet, current, tasks) : current

    for (const task of tasks) {
      const lacking = mountsOfSlot(changeSet, service, task.slot).filter(({ Target }) =>
        unkeptPathsOf(task).includes(Target),
      )
      if (lacking.length === 0) releaseTask(changeSet, task)
      else if (isUnstarted(task)) replaced.push(task)
      else if (isSettled) takeOver(changeSet, task, lacking)
    }
  }
  return replaced
}

/** Lists the paths at which a task has a volume that would end with it. */
function unkeptPathsOf({ body }: TaskView): string[] {
  const ofSpec = anonymousPathsOf(body.Spec)
  const named = (body.AnonymousVolumes ?? []).map(({ Target }) => Target)
  return [...ofSpec, ...(body.ImageVolumes ?? [])]
    .map(cleanPath)
    .filter((it) => !named.includes(it))
}

function withNewPaths(
  changeSet: ChangeSet,
  service: ServiceView,
  tasks: readonly TaskView[],
): ServiceView {
  if (!wantsKeeping(service)) return service
  const { Spec, KeptPaths: known = [] } = service.body
  const found: KeptPath[] = [
    ...anonymousPathsOf(Spec.TaskTemplate).map((Path) => ({ Path })),
    ...tasks
      .flatMap(({ body }) => body.ImageVolumes ?? [])
      .filter((path) => !isCacheOfImage(service.labels, path))
      .map((path) => ({ Path: cleanPath(path), IsOfImage: true as const }))
      .filter(({ Path }) => mountAt(Spec.TaskTemplate, Path) === undefined),
  ]

  const isNew = ({ Path, IsOfImage }: KeptPath): boolean =>
    !known.some((it) => it.Path === Path && (it.IsOfImage || !IsOfImage))
  // The target of a mount is a template, so a path from a node must not look like one.
  const isKeepable = ({ Path }: KeptPath): boolean =>
    Path !== '/' && !Path.includes('{{') && !isCacheMount(service.labels, Path)
  const added = found.filter(isNew).filter(isKeepable)
  const KeptPaths = [...new Map([...known, ...added].map((it) => [it.Path, it])).values()]
  if (added.length === 0 || KeptPaths.length > maxKeptPaths) return service

  if (!keepsVolumes(changeSet)) return service
  return changeSet.replaceService(service, { ...service.body, KeptPaths })
}

/** Lets a task start whose node waits for the decision, and forgets the reported paths that are kept. */
function releaseTask(changeSet: ChangeSet, task: TaskView): void {
  const { ImageVolumes, AnonymousVolumes = [], ReportsImageVolumes } = task.body
  if (ImageVolumes === undefined) return
  const unkept = ImageVolumes.filter((it) => !AnonymousVolumes.some(({ Target }) => Target === it))
  if (ReportsImageVolumes === true || unkept.length < ImageVolumes.length) {
    changeSet.patchTask(task, { ImageVolumes: unkept, ReportsImageVolumes: false })
  }
}

/** Lists the volumes in a task that has started. `reviewTasks` then makes its node their home. */
function takeOver(changeSet: ChangeSet, task: TaskView, mounts: readonly Mount[]): void {
  const AnonymousVolumes = [...(task.body.AnonymousVolumes ?? []), ...mounts]
  releaseTask(changeSet, changeSet.patchTask(task, { AnonymousVolumes }))

  // A volume that the node has from an earlier time is older than the task's files.
  for (const volume of mounts.flatMap(({ Source = '' }) => changeSet.volumes.named(Source))) {
    const { home, epoch, body } = volume
    if (home !== task.node || (body.Setup ?? body.Transfer) !== undefined) continue
    changeSet.volumes.replace(volume, { ...body, Epoch: epoch + 1, Setup: 'as-is' })
  }
}
