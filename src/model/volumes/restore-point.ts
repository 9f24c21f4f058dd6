// The `restore-point` kind: a copy of a stack's data from before a deploy, with the specs of that time.
// The leader advances it in the catalog, and the homes report their work by gossip. Field names are
// stored, or sent to other nodes.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogIndex, CatalogReader, Change, StoredObject } from '#mesh/catalog/types.ts'
import {
  deleteChange,
  getBody,
  memoize,
  newObject,
  putChange,
  toJson,
  typedBody,
} from '../catalog-object.ts'
import { jsonEqual } from '../json-equal.ts'
import type { ServiceSpec } from '../docker.ts'
import type { RestorePointRecord, Observed } from '../observed.ts'
import { usedRoutePorts } from '../cluster/edge.ts'
import { serviceById, servicesInStack, stackOfService, type ServiceView } from '../service.ts'
import type { VolumeView } from './volume.ts'

/**
 * The catalog kind. The id of the current restore point is its **owner**: the name of a stack, or the id of a
 * service. An earlier one has the id `OWNER/ID`.
 */
export const restorePointKind = 'restore-point'

/**
 * The phases in which a restore point is made. No task of a later spec starts meanwhile.
 *
 * - `copying`: the homes copy the data while the old tasks run.
 * - `stopping`: the old tasks of stop-first services stop.
 * - `finishing`: the homes pause the remaining writers, add the last changes, and flush the copies.
 */
const makingPhases = ['copying', 'stopping', 'finishing'] as const

/**
 * The phases of a rollback to a restore point. Before `installing`, a failure changes nothing.
 *
 * - `checking`: the homes look for what would make it fail. No task stops.
 * - `draining`: the tasks that call others stop.
 * - `holding`: the volumes are held, and their tasks stop.
 * - `preparing`: the homes check their copies, and do all that can fail.
 * - `installing`: the services get their former specs, and the homes exchange the data.
 * - `starting`: the tasks that others call start first.
 */
const rollbackPhases = [
  'checking',
  'draining',
  'holding',
  'preparing',
  'installing',
  'starting',
] as const

/** One of `makingPhases`. */
export type MakingPhase = (typeof makingPhases)[number]

/** One of `rollbackPhases`. */
export type RollbackPhase = (typeof rollbackPhases)[number]

/**
 * Where a restore point is. It rests in `ready`, in `restored`, or without a copy: in `skipped` if the deploy
 * went on, and in `aborted` if the deploy was taken back before its code ran. It is `failed` if a home could
 * not finish a rollback.
 */
export type RestorePointPhase =
  | MakingPhase
  | RollbackPhase
  | 'ready'
  | 'skipped'
  | 'aborted'
  | 'restored'
  | 'failed'

/** A volume whose home has, or is making, a copy. */
export interface CopiedVolume {
  readonly ID: string
  readonly Name: string
  readonly Home: NodeId
  readonly Epoch: number
  /** Those of the volume when the restore point began. */
  readonly ExcludedParts?: readonly string[]
}

/** Why something cannot be done. `Err` is the text of a node, and so only data. */
export interface RestorePointObstacle {
  readonly Reason: string
  readonly Err?: string
}

/** Data of the owner that the restore point lacks. */
export interface OmittedData extends RestorePointObstacle {
  readonly Name: string
  /** A label leaves it out, or the former version has no use for it. A rollback then needs no consent. */
  readonly IsExcluded?: true
  /** No restore point has a mount of its kind, such as shared storage. A deploy does not warn of it. */
  readonly IsNeverCopied?: true
}

/** A rollback to a restore point. */
export interface DataRollback {
  /** The folder in each volume's directory that receives the present data. */
  readonly Folder: string
  /** The id of the release that returns the specs of a stack. */
  readonly Release?: string
  /** The catalog's index when `installing` began. A later spec is rolled back, or an operator's choice. */
  readonly Index?: number
}

/** The body of a `restore-point` object. */
export interface RestorePoint {
  /** Identifies the copies on the disks. */
  readonly Id: string
  /** Absent if the owner is a service. */
  readonly Stack?: string
  /** Present only in an earlier restore point. */
  readonly Owner?: string
  /** Its deploy does not go on without it. */
  readonly IsRequired?: true
  /** A site of its stack was failing when it began, so its deploy waits only briefly for it. */
  readonly HasOutage?: true
  /** The catalog's index when it was begun. A spec with a higher version is later than the data. */
  readonly Index: number
  /** By service id: the spec at that time. Workers do not get them. */
  readonly Specs: Readonly<Record<string, ServiceSpec>>
  readonly Volumes: readonly CopiedVolume[]
  readonly Omitted: readonly OmittedData[]
  readonly Phase: RestorePointPhase
  /** Rises with each change of the phase, so that no late report passes for a current one. */
  readonly Step: number
  /** When the phase began, by the leader's wall clock. */
  readonly StepAtMs: number
  /** Since when it has kept the tasks of a service from serving, while it is being made. */
  readonly HeldAtMs?: number
  /** When the copies were finished. */
  readonly FinishedAtMs?: number
  /** The space that its first copies took. Restore points share their unchanged files. */
  readonly SizeBytes?: number
  readonly Rollback?: DataRollback
  /** Why it was skipped or aborted, why the last rollback was given up, or what keeps this one from ending. */
  readonly Obstacle?: RestorePointObstacle
}

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [restorePointKind]: RestorePoint
  }
}

/** How long a restore point stays. */
export const restorePointRetentionMs: number = 7 * 86_400_000

/** How many restore points an owner keeps. */
export const maxRestorePoints = 3

/** Most volumes of a restore point. All of them must fit into one write of the leader. */
export const maxCopiedVolumes = 500

/** The largest volume of which a restore point is made. */
export const maxCopiedBytes: number = 10 * 1024 ** 3

/** A restore point in one of some phases. */
type RestorePointIn<Phase> = RestorePoint & { readonly Phase: Phase }

/** Whether the copies are still being made. */
export const isBeingMade = (point: RestorePoint): point is RestorePointIn<MakingPhase> =>
  makingPhases.some((it) => it === point.Phase)

/** Whether a rollback to the restore point is in progress. */
export const isRollingBack = (point: RestorePoint): point is RestorePointIn<RollbackPhase> =>
  rollbackPhases.some((it) => it === point.Phase)

/** Whether the leader follows the owner's tasks. */
export const isActive = (point: RestorePoint): boolean => isBeingMade(point) || isRollingBack(point)

/** Returns a restore point in its next phase. */
export const inPhase = (
  point: RestorePoint,
  Phase: RestorePointPhase,
  StepAtMs: number,
): RestorePoint => ({ ...point, Phase, Step: point.Step + 1, StepAtMs })

/** Looks up the restore point of a stack by its name, or that of a service by its id. */
export const restorePointOf = (catalog: CatalogReader, owner: string): RestorePoint | undefined =>
  getBody(catalog, restorePointKind, owner)

/** Lists all restore points, each with the id of its object. */
export const restorePointsOf = (catalog: CatalogReader): readonly [string, RestorePoint][] =>
  entriesOf(catalog.list(restorePointKind))

const entriesOf = memoize((objects: readonly StoredObject[]) =>
  objects.map((it): [string, RestorePoint] => [it.id, typedBody(restorePointKind, it)]),
)

/** Groups the entries of `restorePointsOf` by their owners, each with its newest first. */
export const restorePointsByOwner = (
  catalog: CatalogReader,
): ReadonlyMap<string, readonly [string, RestorePoint][]> => groupsOf(restorePointsOf(catalog))

const groupsOf = memoize((entries: readonly [string, RestorePoint][]) =>
  Map.groupBy(
    entries.toSorted(([, left], [, right]) => right.Index - left.Index),
    ([id, { Owner }]) => Owner ?? id,
  ),
)

/** Returns a restore point whose rollback has failed as a plain one. It still has the copies that were not installed. */
const withoutRollback = ({
  Rollback: _failed,
  Obstacle: _cause,
  ...point
}: RestorePoint): RestorePoint => ({
  ...point,
  Phase: 'ready',
})

/** Builds the changes that make a restore point its owner's current one. The one before stays, if it is ready. */
export function promoteRestorePoint(
  catalog: CatalogReader,
  owner: string,
  { Owner: _earlier, ...point }: RestorePoint,
): Change[] {
  const current = restorePointOf(catalog, owner)
  const former = current?.Phase === 'failed' ? withoutRollback(current) : current
  const stays = former?.Phase === 'ready' && former.Id !== point.Id
  const changes = [
    stays ? storeRestorePoint(catalog, `${owner}/${former.Id}`, { ...former, Owner: owner }) : null,
    storeRestorePoint(catalog, `${owner}/${point.Id}`, null),
    storeRestorePoint(catalog, owner, point),
  ]
  return changes.filter((it) => it !== null)
}

/** Builds the change that stores a restore point, or with null deletes it. Null if that changes nothing. */
export function storeRestorePoint(
  catalog: CatalogReader,
  owner: string,
  point: RestorePoint | null,
): Change | null {
  const stored = catalog.get(restorePointKind, owner)
  if (point === null) return stored ? deleteChange(restorePointKind, owner, stored.version) : null
  if (jsonEqual(stored?.body, toJson(point))) return null
  return putChange(newObject(restorePointKind, owner, point), stored?.version)
}

/** Lists the owners whose restore points concern a service: its stack, and itself. */
export const ownersOf = (service: ServiceView): string[] =>
  [stackOfService(service) ?? [], service.id].flat()

/** Lists the present services of an owner. */
export const servicesOfOwner = (
  catalog: CatalogReader,
  owner: string,
  { Stack }: Pick<RestorePoint, 'Stack'>,
): ServiceView[] =>
  Stack === undefined ? [serviceById(catalog, owner) ?? []].flat() : servicesInStack(catalog, Stack)

/** Whether a service has a published port or a route, at which its clients wait while it has no task. */
export const hasVisitors = (catalog: CatalogReader, service: ServiceView): boolean =>
  service.ports.length + usedRoutePorts(catalog, service).length > 0

/** Whether a volume still has the data from which its copy was made. */
export function isInPlace(
  { volumes }: { readonly volumes: { get(id: string): VolumeView | undefined } },
  { ID, Home, Epoch }: CopiedVolume,
): boolean {
  const volume = volumes.get(ID)
  return volume?.home === Home && volume.epoch === Epoch
}

/** Returns the name under which a volume lists its copy in a restore point. */
export const restorePointFolder = ({ Id }: RestorePoint): string => `restore-point/${Id}`

/** Lists the homes of a restore point's volumes. */
export const homesOf = ({ Volumes }: RestorePoint): NodeId[] => [
  ...new Set(Volumes.map(({ Home }) => Home)),
]

/** Returns what a node has reported about the current phase, if anything. */
export function reportOf(
  observed: Observed,
  { Id, Step }: RestorePoint,
  node: NodeId,
): RestorePointRecord | undefined {
  const record = observed.restorePoints?.get(node)?.get(Id)
  return record?.step === Step ? record : undefined
}

/** Indexes the volumes that a rollback holds by the owner of its restore point. */
export const volumesByRollback: CatalogIndex = {
  kind: 'volume',
  keyOf: (object) => typedBody('volume', object).HeldForRollback,
}

/** Returns what a worker receives of a restore point. Specs may hold passwords. */
export const reduceRestorePoint = (object: StoredObject): StoredObject => {
  const { Id, Stack, Volumes, Phase, Step, Rollback } = typedBody(restorePointKind, object)
  const body = {
    Id,
    Volumes,
    Phase,
    Step,
    ...(Stack !== undefined && { Stack }),
    ...(Rollback && { Rollback: { Folder: Rollback.Folder } }),
  }
  return { ...object, body: toJson(body) }
}
