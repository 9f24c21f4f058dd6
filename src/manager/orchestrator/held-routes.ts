// Keeps a guard in front of the tasks that rely on it. An update may remove a password because its new
// version has a login of its own. The old version has none, and serves until it is replaced.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { lostGuardsOf } from '#model/access/check/allow-list-edits.ts'
import { checkAccess, type CheckedState } from '#model/access/check/change-check.ts'
import { reachesTask } from '#model/access/check/route-choice.ts'
import { diffRoutes, hasRoute } from '#model/access/check/route-diff.ts'
import { listWays } from '#model/access/list-ways.ts'
import {
  compileServices,
  edgeSettingsOf,
  isEdgeLabel,
  networkNamesOf,
  routedOf,
  withEdgeLabels,
} from '#model/cluster/edge.ts'
import type { Service } from '#model/docker.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { releaseById } from '#model/releases/release.ts'
import { servicesOf, servingOf, type ServiceView } from '#model/service.ts'
import { hasEnded, tasksOfService, type TaskView } from '#model/task.ts'
import type { ChangeSet } from './change-set.ts'
import { holdsGuardForDeploy } from './deploys/gates.ts'
import { hasContainerOf, hasCurrentContainer } from './task-dirty.ts'
import { isUpdatePaused, isUpdating } from './update-progress.ts'

type Labels = Readonly<Record<string, string>>
/** One part of a change of the routes, such as the removal of a router. */
type LabelEdit = (labels: Labels) => Labels

/** The most edits of one write that are tried. Each compiles the edge; the others wait too. */
const maxEdits = 24

/**
 * Returns the body to store when a service gets another spec. If that removes a guard from tasks which
 * are to be replaced, `HeldRoutes` has the former routes, with each part of the change that opens nothing.
 */
export function withHeldRoutes(
  catalog: CatalogReader,
  before: ServiceView,
  { HeldRoutes: _former, ...next }: Service,
): Service {
  const current = edgeLabelsOf(routedOf(servingOf(before)).labels)
  const wanted = edgeLabelsOf(next.Spec.Labels ?? {})
  const settings = edgeSettingsOf(catalog)
  if (settings === null || jsonEqual(current, wanted)) return next

  const isOld = (task: TaskView): boolean =>
    !hasEnded(task.state) && !hasContainerOf(task, next.Spec)
  const replacesTasks = tasksOfService(catalog, before.id).some(isOld)
  // The guard may be that of another service of the same release.
  const release = next.Deploy?.State === 'updating' && releaseById(catalog, next.Deploy.ID)
  const hasOthers = release && release.Services.some((it) => it.Action && it.Name !== before.name)
  if (!replacesTasks && !hasOthers && before.body.HeldRoutes === undefined) return next

  const stateWith = (labels: Labels): RoutedState => {
    const service = withEdgeLabels(servingOf(before), labels)
    const services = servicesOf(catalog).map((it) =>
      it.id === before.id ? service : servingOf(it),
    )
    const edge = compileServices(settings, services, networkNamesOf(catalog))
    const ways = listWays({ services, networks: [], edge }, ({ name }) => name === before.name)
    return { edge, ways }
  }
  const guarded = stateWith(current)
  const judge = (labels: Labels): Effect => effectOf(guarded, stateWith(labels), before.name)
  if (judge(wanted) !== 'opens') return next

  let HeldRoutes = current
  for (const edit of editsBetween(current, wanted).slice(0, maxEdits)) {
    const edited = edit(HeldRoutes)
    if (judge(edited) === 'harmless') HeldRoutes = edited
  }
  return { ...next, HeldRoutes }
}

/** Ends `HeldRoutes` once the update and its release have completed, and no task of another version serves. */
export function releaseHeldRoutes(changeSet: ChangeSet): void {
  for (const service of changeSet.services()) {
    const { HeldRoutes, ...body } = service.body
    if (HeldRoutes === undefined || isUpdating(service) || isUpdatePaused(service)) continue
    if (holdsGuardForDeploy(service)) continue

    const mayServe = (task: TaskView): boolean =>
      task.isRunnable || (task.body.IsLost !== true && changeSet.recordOf(task)?.serving === true)
    const old = changeSet.tasksOf(service.id).filter((it) => !hasCurrentContainer(it, service))
    if (!old.some(mayServe)) changeSet.replaceService(service, body)
  }
}

const edgeLabelsOf = (labels: Labels): Labels =>
  Object.fromEntries(Object.entries(labels).filter(([label]) => isEdgeLabel(label)))

type RoutedState = CheckedState & { readonly edge: CompiledEdge }
/** `opens`: some request passes fewer guards. `breaks`: any other risk, such as a route that fails. */
type Effect = 'opens' | 'breaks' | 'harmless'

function effectOf(before: RoutedState, after: RoutedState, service: string): Effect {
  // The check lets an owner open a path on purpose. That purpose concerns the new version only.
  const losesGuard = diffRoutes(before.edge, after.edge)
    ?.filter(hasRoute)
    .some((diff) => reachesTask(diff.to, diff) && lostGuardsOf(diff.from, diff.to).length > 0)
  if (losesGuard) return 'opens'

  const { risks } = checkAccess(before, after, new Set([service]))
  if (risks.some(({ kind }) => kind === 'guard')) return 'opens'
  return risks.length > 0 ? 'breaks' : 'harmless'
}

/** Returns the router, middleware or backend that a label belongs to. Any other label stands alone. */
const groupOf = (label: string): string =>
  /^traefik\.(?:http|tcp|udp)\.\w+\.[^.]+/i.exec(label)?.[0].toLowerCase() ?? label

const isRouter = (group: string): boolean => /^traefik\.\w+\.routers\./.test(group)
const routersLast = (left: string, right: string): number =>
  Number(isRouter(left)) - Number(isRouter(right))
const isMiddlewareList = (label: string): boolean => /\.middlewares$/i.test(label)
const namesIn = (list = ''): string[] => list.split(',').flatMap((name) => name.trim() || [])

/**
 * Splits a change into edits. Additions come first, and definitions exist whenever a router names them.
 * A list of middlewares first gains its new names, and then loses each former name by itself.
 */
function editsBetween(from: Labels, to: Labels): LabelEdit[] {
  const groupsOf = (labels: Labels) => Map.groupBy(Object.entries(labels), ([it]) => groupOf(it))
  const former = groupsOf(from)
  const next = groupsOf(to)
  const changed = [...next.keys()].filter((it) => !jsonEqual(former.get(it), next.get(it)))
  const removed = [...former.keys()].filter((group) => !next.has(group))

  const dropped = Object.keys(from)
    .filter(isMiddlewareList)
    .flatMap((label) =>
      namesIn(from[label])
        .filter((name) => !namesIn(to[label]).includes(name))
        .map((name) => ({ label, name })),
    )

  const replace =
    (group: string): LabelEdit =>
    (labels) => {
      const others = Object.entries(labels).filter(([label]) => groupOf(label) !== group)
      const result = Object.fromEntries([...others, ...(next.get(group) ?? [])])
      for (const { label, name } of next.has(group) ? dropped.toReversed() : []) {
        if (groupOf(label) === group) result[label] = [name, ...namesIn(result[label])].join(',')
      }
      return result
    }
  const drop =
    ({ label, name }: (typeof dropped)[number]): LabelEdit =>
    ({ [label]: list, ...labels }) => {
      const rest = namesIn(list).filter((it) => it !== name)
      return rest.length === 0 ? labels : { ...labels, [label]: rest.join(',') }
    }

  return [
    ...changed.toSorted(routersLast).map(replace),
    ...dropped.map(drop),
    ...removed.toSorted(routersLast).toReversed().map(replace),
  ]
}
