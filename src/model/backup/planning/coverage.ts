// What is backed up where: joins the targets, the kept volumes and the labels of their services.
import type { CatalogReader, Change, StoredObject } from '#mesh/catalog/types.ts'
import { memoize, newObject, putChange, typedBody } from '../../catalog-object.ts'
import { selectsMount } from '../../labels/label-row.ts'
import { nextRunMs, type ScheduleTimes } from '../../labels/schedule-labels.ts'
import { jsonEqual } from '../../json-equal.ts'
import { backupLabel, backupSettingsOf, isBackupLabel } from '../../labels/backup-labels.ts'
import type { BackupSettings } from '../../labels/backup-labels.ts'
import { usesByName, usesOfHome, type VolumeUse } from '../../volumes/users.ts'
import {
  isOnSharedStorage,
  volumesNamed,
  volumesOf,
  type VolumeView,
} from '../../volumes/volume.ts'
import { epochFolder, repositoryId, repositoryKind, stateRepositoryName } from '../repository.ts'
import { volumeRepositoryName, type BackupRepository } from '../repository.ts'
import { backupTargetsOf, type BackupTarget } from '../target.ts'
import {
  includedMountsIn,
  isIncluded,
  isInUse,
  mountRepositoryName,
  type IncludedMount,
} from './included-mounts.ts'

/**
 * One volume, mount or the cluster's state on one backup target, with the repository that it has or
 * is to get.
 */
export interface BackupSubject {
  readonly id: string
  readonly target: BackupTarget
  /**
   * The volume to back up, or null for the cluster's state. With `body.Mount`, it is not in the
   * catalog; see `volumeOfMount`.
   */
  readonly volume: VolumeView | null
  readonly users: readonly VolumeUse[]
  readonly settings: BackupSettings
  /** Whether the data is backed up to this target. False if a label excludes it. */
  readonly isCovered: boolean
  /** The folder that new backups go to. */
  readonly folder: string
  /** The repository's object in the catalog. Absent until the leader has created the object. */
  readonly stored: StoredObject | undefined
  /** The repository's stored body, or a new body, with the current labels. */
  readonly body: BackupRepository
}

type Labels = Readonly<Record<string, string>>

const settingsOf = memoize(backupSettingsOf)
const noLabels: Labels = {}
const includeLabel = `${backupLabel}.include`

/** Lists the volumes that have a home, and so can be backed up. */
export const keptVolumesOf = (catalog: CatalogReader): VolumeView[] =>
  volumesOf(catalog).filter(({ home, body }) => home !== null && !isOnSharedStorage(body))

/** Lists, for each target, the cluster's state, every kept volume and the included mounts. */
export function backupSubjectsOf(
  catalog: CatalogReader,
  targets: readonly BackupTarget[] = backupTargetsOf(catalog),
): BackupSubject[] {
  if (targets.length === 0) return []
  const uses = usesByName(catalog)
  const volumes = keptVolumesOf(catalog).map(
    (it) => [it, usersOf(uses.get(it.name) ?? [], it, catalog)] as const,
  )
  const mounts = includedMountsIn(catalog)
  return targets.flatMap((target) => [
    buildSubject(catalog, target, null, []),
    ...volumes.map(([volume, users]) => buildSubject(catalog, target, volume, users)),
    ...mounts.flatMap((it) => {
      const subject = buildSubject(catalog, target, it.volume, it.users, it)
      return isInUse(it, subject.body) ? subject : []
    }),
  ])
}

/** Lists the kept volumes that a service uses, and that no label keeps out of the backups. */
export function volumesToBackUp(catalog: CatalogReader): VolumeView[] {
  const uses = usesByName(catalog)
  return keptVolumesOf(catalog).filter((volume) => {
    const users = usersOf(uses.get(volume.name) ?? [], volume, catalog)
    return users.length > 0 && !settingsOf(mergeLabels(users)).isOff
  })
}

/** Lists the users of each kept volume and included mount, also without a target. */
export function userGroupsOf(catalog: CatalogReader): (readonly VolumeUse[])[] {
  const uses = usesByName(catalog)
  return [
    ...keptVolumesOf(catalog).map((it) => usersOf(uses.get(it.name) ?? [], it, catalog)),
    ...includedMountsIn(catalog).map(({ users }) => users),
  ]
}

function buildSubject(
  catalog: CatalogReader,
  target: BackupTarget,
  volume: VolumeView | null,
  users: readonly VolumeUse[],
  included?: IncludedMount,
): BackupSubject {
  const ofVolume = volume ? volumeRepositoryName(volume.name, volume.id) : stateRepositoryName
  const Name = included ? mountRepositoryName(included.volume) : ofVolume
  const id = repositoryId(target.Name, Name)
  const stored = catalog.get(repositoryKind, id)

  const Volume = volume && { ID: volume.id, Name: included?.title ?? volume.name }
  const owner = { ...(Volume && { Volume }), ...(included && { Mount: included.mount }) }
  const former: BackupRepository = stored
    ? typedBody(repositoryKind, stored)
    : { Target: target.Name, Name, ...owner, Backups: [], Outcomes: {} }
  const Labels = users.length > 0 ? mergeLabels(users) : former.Labels
  const isCurrent = jsonEqual(Labels, former.Labels) && Volume?.Name === former.Volume?.Name
  const body = isCurrent ? former : { ...former, ...owner, ...(Labels && { Labels }) }

  const settings = settingsOf(body.Labels ?? noLabels)
  const isCovered = !settings.isOff && (settings.targets?.includes(target.Name) ?? true)
  const folder = epochFolder(Name, volume?.epoch ?? 1)
  return { id, target, volume, users, settings, isCovered, folder, stored, body }
}

function usersOf(
  uses: readonly VolumeUse[],
  volume: VolumeView,
  catalog: CatalogReader,
): VolumeUse[] {
  return usesOfHome(uses, volume, volumesNamed(catalog, volume.name)).toSorted((left, right) =>
    left.service.name < right.service.name ? -1 : 1,
  )
}

/** Whether `mesh.backup.exclude` keeps a volume out of the backups, and so out of restores. */
export function isExcludedVolume(catalog: CatalogReader, volume: VolumeView): boolean {
  const users = decidingUsers(usersOf(usesByName(catalog).get(volume.name) ?? [], volume, catalog))
  return (
    users.length > 0 &&
    users.every(({ service, mount }) =>
      selectsMount(backupSettingsOf(service.labels).exclude, mount.target),
    )
  )
}

/** The users whose labels count: those that write to the volume, or all if none does. */
export function decidingUsers(users: readonly VolumeUse[]): readonly VolumeUse[] {
  const writers = users.filter(({ mount }) => mount.isWritable)
  return writers.length > 0 ? writers : users
}

/**
 * Merges the `mesh.backup` labels of the services that use a volume. Backups are off only if every
 * service says so. Otherwise the first service with a label wins.
 */
function mergeLabels(users: readonly VolumeUse[]): Labels {
  const wanting = decidingUsers(users).filter(
    ({ mount }) => !mount.isExcluded && mount.class !== 'disposable',
  )
  if (wanting.length === 0) return { [backupLabel]: 'none' }
  const entries = wanting.toReversed().flatMap(({ service }) => Object.entries(service.labels))
  const merged = Object.fromEntries(entries.filter(([label]) => isBackupLabel(label)))
  if (!wanting.some(({ mount }) => mount.isBind && mount.class === 'kept')) return merged

  // The node knows no mount targets, and must know whether it may upload a large folder.
  const { [includeLabel]: _targets, ...others } = merged
  return wanting.some(isIncluded) ? { ...others, [includeLabel]: 'all' } : others
}

/** The schedule of a subject: that of its labels, or else that of its target. */
export const backupScheduleOf = ({ settings, target }: BackupSubject): ScheduleTimes => ({
  pattern: settings.pattern ?? target.Schedule,
  timeZone: settings.timeZone ?? target.TimeZone,
})

/** The first time of a subject's schedule after `afterMs`. Infinity if there is none. */
export const nextBackupMs = (subject: BackupSubject, afterMs: number): number =>
  nextRunMs(backupScheduleOf(subject), afterMs) ?? Infinity

/** Returns the change that stores `body` for a subject, or none if it is stored already. */
export function putRepository({ id, stored }: BackupSubject, body: BackupRepository): Change[] {
  const object = newObject(repositoryKind, id, body)
  return jsonEqual(stored?.body, body) ? [] : [putChange(object, stored?.version)]
}
