// What is backed up where: joins the targets, the kept volumes and the labels of their services.
import { hash32 } from '#mesh/base/hash.ts'
import type { CatalogReader, Change, StoredObject } from '#mesh/catalog/types.ts'
import { effectiveSpecOf } from '../../anonymous-volumes.ts'
import { isJob } from '../../jobs/job.ts'
import { classifyMounts, writesData } from '../../volumes/mounts.ts'
import { memoize, newObject, putChange, typedBody } from '../../catalog-object.ts'
import { selectsMount } from '../../labels/label-row.ts'
import { nextRunMs, type ScheduleTimes } from '../../labels/schedule-labels.ts'
import { jsonEqual } from '../../json-equal.ts'
import { backupLabel, backupSettingsOf, isBackupLabel } from '../../labels/backup-labels.ts'
import type { BackupSettings } from '../../labels/backup-labels.ts'
import { holdsVolume, usesByName, usesOfHome, type VolumeUse } from '../../volumes/users.ts'
import {
  isOnSharedStorage,
  volumesNamed,
  volumesOf,
  type VolumeView,
} from '../../volumes/volume.ts'
import { epochFolder, repositoryId, repositoryKind, stateRepositoryName } from '../repository.ts'
import { pathInName, volumeRepositoryName, type BackupRepository } from '../repository.ts'
import { backupTargetsOf, type BackupTarget } from '../target.ts'
import {
  includedMountsIn,
  isIncluded,
  isInUse,
  mountRepositoryName,
  type IncludedMount,
} from './included-mounts.ts'

/**
 * One volume, mount, dump or the cluster's state on one backup target, with the repository that it has or
 * is to get.
 */
export interface BackupSubject {
  readonly id: string
  readonly target: BackupTarget
  /**
   * The volume to back up, or null for the cluster's state. With `body.Mount`, it is not in the
   * catalog; see `volumeOfMount`. With `body.DumpOf`, it only tells where the dump is taken.
   */
  readonly volume: VolumeView | null
  readonly users: readonly VolumeUse[]
  /** The user whose `mesh.backup.dump` is stored, and not the files. */
  readonly dumper: VolumeUse | undefined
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
/** The labels that go with a dump into its own repository. */
const dumpLabels = [`${backupLabel}.dump`, `${backupLabel}.verify`]
const includeLabel = `${backupLabel}.include`

/** Lists the volumes that have a home, and so can be backed up. */
export const keptVolumesOf = (catalog: CatalogReader): VolumeView[] =>
  volumesOf(catalog).filter(({ home, body }) => home !== null && !isOnSharedStorage(body))

/** What one repository on each target holds. */
interface BackupSource extends Pick<BackupSubject, 'volume' | 'users' | 'dumper'> {
  readonly owner: Pick<BackupRepository, 'Name' | 'Volume' | 'Mount' | 'DumpOf'>
  /** Absent without a user. */
  readonly labels?: Labels | undefined
  readonly included?: IncludedMount | undefined
}

/** Lists, for each target, the cluster's state, every kept volume, the included mounts and the dumps beside them. */
export function backupSubjectsOf(
  catalog: CatalogReader,
  targets: readonly BackupTarget[] = backupTargetsOf(catalog),
): BackupSubject[] {
  if (targets.length === 0) return []
  const uses = usesByName(catalog)
  const data = [
    ...keptVolumesOf(catalog).map((it) =>
      sourceOfData(it, usersOf(uses.get(it.name) ?? [], it, catalog)),
    ),
    ...includedMountsIn(catalog).map((it) => sourceOfData(it.volume, it.users, it)),
  ]
  const state = { volume: null, users: [], dumper: undefined, owner: { Name: stateRepositoryName } }
  const sources: BackupSource[] = [state, ...data, ...dumpsBeside(data)]

  return targets.flatMap((target) =>
    sources.flatMap((source) => {
      const subject = buildSubject(catalog, target, source)
      return source.included && !isInUse(source.included, subject.body) ? [] : subject
    }),
  )
}

/** Lists the kept volumes that a service uses, and that no label keeps out of the backups. */
export function volumesToBackUp(catalog: CatalogReader): VolumeView[] {
  const uses = usesByName(catalog)
  return keptVolumesOf(catalog).filter((volume) => {
    const users = usersOf(uses.get(volume.name) ?? [], volume, catalog)
    return users.length > 0 && !settingsOf(mergeLabels(users, undefined)).isOff
  })
}

function sourceOfData(
  volume: VolumeView,
  users: readonly VolumeUse[],
  included?: IncludedMount,
): BackupSource {
  const owner = {
    Name: included ? mountRepositoryName(volume) : volumeRepositoryName(volume.name, volume.id),
    Volume: { ID: volume.id, Name: included?.title ?? volume.name },
    ...(included && { Mount: included.mount }),
  }
  const dumper = findReplacingDumper(users)
  const labels = users.length > 0 ? mergeLabels(users, dumper) : undefined
  return { volume, users, dumper, owner, labels, included }
}

/** Whether a user's service has `mesh.backup.dump`. Its `mesh.backup.verify` then checks that dump. */
export const hasDump = ({ service }: VolumeUse): boolean => settingsOf(service.labels).dump !== null

/**
 * Returns the user whose dump is stored in place of a volume's files. A dump may lack any other data, so
 * its service must be the only writer, and have no other mount with data.
 */
function findReplacingDumper(users: readonly VolumeUse[]): VolumeUse | undefined {
  const writers = decidingUsers(users).filter(({ mount }) => mount.isWritable)
  const [first] = writers
  if (first === undefined || !hasDump(first) || first.mount.isExcluded) return undefined
  if (writers.some(({ service }) => service.id !== first.service.id)) return undefined

  const mounts = classifyMounts(effectiveSpecOf(first.service.body))
  const own = mounts.find(({ target }) => target === first.mount.target)
  return mounts.filter(writesData).every(({ source }) => source === own?.source) ? first : undefined
}

/** Lists the dumps that replace no files. Each is taken where the first mount of its service is, so once for each replica. */
function dumpsBeside(data: readonly BackupSource[]): BackupSource[] {
  const replacing = new Set(data.map(({ dumper }) => dumper?.service.id))
  const candidates = data.flatMap((source) =>
    decidingUsers(source.users)
      .filter((user) => hasDump(user) && !replacing.has(user.service.id))
      .map((user) => ({ source, user })),
  )

  return [...Map.groupBy(candidates, ({ user }) => user.service.id).values()].flatMap((all) => {
    const kept = all.filter(({ source }) => source.included === undefined)
    const [first] = (kept.length > 0 ? kept : all).map(({ user }) => user.mount.target).sort()
    const bySource = new Map(
      all.filter(({ user }) => user.mount.target === first).map((it) => [it.source, it.user]),
    )
    return [...bySource].map(([source, user]) => sourceOfDump(source, user))
  })
}

function sourceOfDump({ volume, owner, included }: BackupSource, user: VolumeUse): BackupSource {
  const { service, mount } = user
  const { ID: VolumeID = '', Name: title } = owner.Volume ?? {}
  const Name = `dump-${pathInName(service.name)}-${hash32(VolumeID).toString(16).padStart(8, '0')}`
  const suffix = included || mount.isPerSlot ? `@${title}` : ''
  const Volume = { ID: Name, Name: `${service.name}.dump${suffix}` }

  // Without a lasting task there is nothing to dump, and the files have their own backups.
  const isIdle = !holdsVolume(user) || isJob(service.body.Spec.Mode)
  const own = Object.entries(service.labels).filter(([label]) => isBackupLabel(label))
  return {
    volume,
    users: [user],
    dumper: user,
    owner: { ...owner, Name, Volume, DumpOf: { Service: service.name, VolumeID } },
    labels: isIdle ? { [backupLabel]: 'none' } : Object.fromEntries(own),
    included,
  }
}

function buildSubject(
  catalog: CatalogReader,
  target: BackupTarget,
  { volume, users, dumper, owner, labels }: BackupSource,
): BackupSubject {
  const id = repositoryId(target.Name, owner.Name)
  const stored = catalog.get(repositoryKind, id)

  const former: BackupRepository = stored
    ? typedBody(repositoryKind, stored)
    : { Target: target.Name, ...owner, Backups: [], Outcomes: {} }
  const Labels = labels ?? former.Labels
  const isCurrent = jsonEqual(Labels, former.Labels) && owner.Volume?.Name === former.Volume?.Name
  const body = isCurrent ? former : { ...former, ...owner, ...(Labels && { Labels }) }

  const settings = settingsOf(body.Labels ?? noLabels)
  const isCovered = !settings.isOff && (settings.targets?.includes(target.Name) ?? true)
  const folder = epochFolder(owner.Name, volume?.epoch ?? 1)
  return { id, target, volume, users, dumper, settings, isCovered, folder, stored, body }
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

/** The users whose labels count: those that write to the volume, or all if none does. An inactive one comes last. */
export function decidingUsers(users: readonly VolumeUse[]): readonly VolumeUse[] {
  const writers = users.filter(({ mount }) => mount.isWritable)
  const deciding = writers.length > 0 ? writers : users
  const active = deciding.filter(({ service }) => service.body.Inactive === undefined)
  return active.length > 0 ? active : deciding
}

/**
 * Merges the `mesh.backup` labels of the services that use a volume. Backups are off only if every
 * service says so. Otherwise the first service with a label wins.
 */
function mergeLabels(users: readonly VolumeUse[], dumper: VolumeUse | undefined): Labels {
  const wanting = decidingUsers(users).filter(
    ({ mount }) => !mount.isExcluded && mount.class !== 'disposable',
  )
  if (wanting.length === 0) return { [backupLabel]: 'none' }
  const entries = wanting.toReversed().flatMap((user) => {
    const skipped = hasDump(user) && dumper === undefined ? dumpLabels : []
    return Object.entries(user.service.labels).filter(([label]) => !skipped.includes(label))
  })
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
