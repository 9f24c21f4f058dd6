// Compares the saved state of a lost cluster with the folders of its targets. The state may be older than the
// last backups, as when its own backups failed, so the folders decide what a recovery restores.
import { nodeId } from '#mesh/base/ids.ts'
import { describeFault, isFault, quote } from '#mesh/base/mesh-error.ts'
import type { RepositoryAccess } from '#model/backup/access.ts'
import {
  includedMountsOf,
  mountRepositoryName,
  sourceOnNode,
  volumeOfMount,
} from '#model/backup/planning/included-mounts.ts'
import {
  epochOfFolder,
  folderOf,
  repositoryId,
  repositoryKind,
  stateRepositoryName,
  volumeRepositoryName,
} from '#model/backup/repository.ts'
import type { Backup, BackupRepository } from '#model/backup/repository.ts'
import { unlistedBackups } from '#model/backup/retention.ts'
import { targetKind, type BackupTarget } from '#model/backup/target.ts'
import { toJson, typedBody } from '#model/catalog-object.ts'
import { cleanPath } from '#model/formats/posix-path.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { nodeById } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { classifyMounts } from '#model/volumes/mounts.ts'
import { copiesOf } from '#model/volumes/report.ts'
import type { Volume } from '#model/volumes/volume.ts'
import { withDeadline } from '#platform/runtime/deadline.ts'
import { repositoryPassword } from '#node/backup/repository.ts'
import type { Restic } from '#node/backup/restic.ts'
import type { ClusterSnapshot } from '../cluster/snapshot-file.ts'
import type { ApiContext } from '../server/api-context.ts'
import { unavailable } from '../server/api-error.ts'
import {
  bodiesOf,
  formerNodesOf,
  objectsOf,
  savedNodesOf,
  savedServicesOf,
  type ReachedTarget,
} from './recovery-plan.ts'
import { effectiveSpecOf } from '#model/anonymous-volumes.ts'

/** What the recovery has read, and what it may take. */
interface SurveyInput {
  readonly view: ClusterView
  readonly snapshot: ClusterSnapshot
  /** The name of the target that `reached` leads to. */
  readonly name: string
  readonly reached: ReachedTarget
  /** The operator has chosen an earlier state, so a volume that was created later is not restored. */
  readonly isLimited: boolean
}

type Owner = Pick<BackupRepository, 'Volume' | 'Mount'>
type AccessOf = (folder: string) => RepositoryAccess

const listTimeoutMs = 45_000
/** The home of a volume that the state does not know. No node has this id, so its tasks wait. */
const unknownHome = nodeId('0'.repeat(25))

const reasonOf = (error: unknown): string => quote(describeFault(error))

/**
 * Returns the state with what its targets have beyond it: each repository with its later folders, each
 * volume in the epoch of its highest folder, and the volumes and repositories that were created later.
 *
 * @throws ApiError 503 if the target of the state does not respond. Any other fault causes a warning.
 */
export async function surveyTargets(
  context: ApiContext,
  input: SurveyInput,
): Promise<{ readonly snapshot: ClusterSnapshot; readonly warnings: readonly string[] }> {
  const { view, snapshot, isLimited } = input
  const objects = new Map(snapshot.objects.map((it) => [`${it.kind} ${it.id}`, it]))
  const put = (kind: string, id: string, body: Volume | BackupRepository): void =>
    void objects.set(`${kind} ${id}`, { kind, id, claims: [], body: toJson(body) })
  const attempt = <R>(run: (signal: AbortSignal) => Promise<R>) =>
    withDeadline(context.deps.clock, listTimeoutMs, run)
  const owners = ownersOf(snapshot)
  const warnings: string[] = []

  for (const target of bodiesOf(snapshot, targetKind)) {
    const Target = target.Name
    const accessOf = accessToSaved(target, input)
    const { StoreNode } = accessOf('')
    if (StoreNode !== undefined && nodeById(view.catalog, StoreNode) === undefined) {
      warnings.push(`the target ${Target} is left out, until its node has joined`)
      continue
    }

    // A silence must not decide which backup is taken, and a lasting fault must not prevent the recovery.
    const read = async <T>(what: string, call: (signal: AbortSignal) => Promise<T>) => {
      if (Target === input.name) {
        const [result] = await Promise.allSettled([attempt(call)])
        if (result.status === 'fulfilled') return result.value
        const state = accessOf(stateRepositoryName)
        await attempt((signal) => context.deps.openRepository(state, signal).snapshots()).catch(
          (error: unknown) => {
            throw unavailable(`cannot read ${what}`, reasonOf(error), 'repeat this command')
          },
        )
      }
      return attempt(call).catch((error: unknown) => {
        warnings.push(
          `cannot read ${what}, so newer backups than the state lists may be left out: ${reasonOf(error)}`,
        )
        return undefined
      })
    }

    const found = await read(`the folders of ${Target}`, (signal) =>
      context.deps.listFolders(accessOf(''), signal),
    )
    const all = (found ?? []).toSorted((left, right) => epochOfFolder(right) - epochOfFolder(left))
    for (const [Name, folders] of Map.groupBy(all, (it) => it.replace(/\.\d+$/, ''))) {
      if (!/^(?:volume|folder|mount)-/.test(Name)) continue
      const id = repositoryId(Target, Name)
      const stored = objects.get(`${repositoryKind} ${id}`)
      const saved = stored && typedBody(repositoryKind, stored)
      const owner = saved ?? owners.get(Name) ?? ownerByName(Name, snapshot)
      if (owner?.Volume === undefined) {
        warnings.push(
          `${Target} has the folder ${Name}, which belongs to no mount that the state knows; restic alone can restore it`,
        )
        continue
      }

      const { ID, Name: title } = owner.Volume
      const known = objects.get(`volume ${ID}`)
      const Epoch = epochOfFolder(folders[0] ?? '')
      const volume = known && typedBody('volume', known)
      if (volume && volume.Epoch < Epoch) put('volume', ID, { ...volume, Epoch })

      const [listed] = saved?.Backups ?? []
      // The list is complete for the folders before that of its newest backup.
      const firstEpoch = listed ? epochOfFolder(folderOf({ Name }, listed)) : 0
      const RecoveredFolders = folders.filter((it) => epochOfFolder(it) >= firstEpoch)
      const body = { Target, Name, Backups: [], Outcomes: {}, ...owner, RecoveredFolders }
      if (listed || known) {
        put(repositoryKind, id, body)
        continue
      }

      // The leader removes a repository that has neither a volume nor a listed backup.
      const newest = await read(`the folder ${Name} on ${Target}`, (signal) =>
        findNewest(
          (folder) => context.deps.openRepository(accessOf(folder), signal),
          Name,
          folders,
        ),
      )
      if (newest === undefined) continue
      put(repositoryKind, id, {
        ...body,
        Backups: [newest],
        ...(owner.Mount && { NextAtMs: newest.AtMs }),
      })
      if (owner.Mount) continue

      // The state lacks this volume. Add it, unless that could replace other data.
      const isTaken = [...objects.values()].some(
        (it) => it.kind === 'volume' && typedBody('volume', it).Name === title,
      )
      const hasSurvived =
        !view.catalog.get('volume', ID) && copiesOf(view, title).some((it) => it.record.hasData)
      const obstacle = [
        (isLimited || newest.AtMs < snapshot.takenAtMs) && 'did not exist at the time of the state',
        isTaken && 'is not the volume of that name in the state',
        hasSurvived && 'may still have its data on a node',
      ].find(Boolean)
      const fact = `${Target} has a backup of ${formatRfc3339(newest.AtMs)} of a volume ${title}`
      if (obstacle) {
        warnings.push(
          `${fact} that ${obstacle}, so it is not restored; \`meshctl volume restore ${title} --at ${newest.ID}\` takes it`,
        )
        continue
      }

      const Services = savedServicesOf(snapshot)
        .filter(({ body }) =>
          classifyMounts(effectiveSpecOf(body)).some(({ source }) => cleanPath(source) === title),
        )
        .map(({ name }) => name)
      put('volume', ID, { Name: title, Home: unknownHome, Epoch, Services, HasHadData: true })
      warnings.push(
        `${fact} that is newer than the state. It is restored; deploy its service again if that is missing`,
      )
    }
  }
  return { snapshot: { ...snapshot, objects: [...objects.values()] }, warnings }
}

function accessToSaved(
  target: BackupTarget,
  { view, snapshot, name, reached }: SurveyInput,
): AccessOf {
  const isReached = target.Name === name
  const { Address, HostKeys, Password, StoreNode: node } = isReached ? reached : target
  const successor = formerNodesOf(view.catalog, snapshot).find(({ id }) => id === node)?.successor
  const StoreNode = successor?.id ?? node
  const secret = bodiesOf(snapshot, 'secret')
    .filter(({ Spec }) => Spec.Name === target.Secret)
    .toSorted((left, right) => right.Revision - left.Revision)[0]
  const given = reached.credentials && Buffer.from(reached.credentials).toString('base64')
  const Credentials = isReached ? given : secret?.Spec.Data
  return (Repository) => ({
    Address,
    Repository,
    Password: repositoryPassword(Password, Repository),
    ...(StoreNode && { StoreNode }),
    ...(HostKeys && { HostKeys }),
    ...(Credentials && { Credentials }),
  })
}

/**
 * Returns the possible owners of backups, by the name that their repository would have: each saved
 * volume, and each included mount on each saved node.
 */
function ownersOf(snapshot: ClusterSnapshot): Map<string, Owner> {
  const owners = new Map<string, Owner>()
  for (const object of objectsOf(snapshot, 'volume')) {
    const { Name } = typedBody('volume', object)
    owners.set(volumeRepositoryName(Name, object.id), { Volume: { ID: object.id, Name } })
  }
  const uses = savedServicesOf(snapshot).flatMap((service) =>
    includedMountsOf(service).map((mount) => ({ service, mount })),
  )
  for (const node of savedNodesOf(snapshot)) {
    for (const Source of uses.flatMap((use) => sourceOnNode(use, node) ?? [])) {
      const Mount = { Node: node.id, Source }
      const volume = volumeOfMount(Mount)
      owners.set(mountRepositoryName(volume), {
        Volume: { ID: volume.id, Name: `${Source}@${node.name}` },
        Mount,
      })
    }
  }
  return owners
}

/**
 * Derives a volume's name and id from the name of its repository, reversing `volumeRepositoryName`.
 * The name holds only a prefix of the id, and no folder depends on the rest. A kept folder is
 * found among the mounts of the saved services.
 */
function ownerByName(repository: string, snapshot: ClusterSnapshot): Owner | undefined {
  const [, volume, prefix] =
    /^(?:volume-([a-zA-Z\d][\w.-]*)|folder-.+)-([a-z\d]{8})$/.exec(repository) ?? []
  const Name =
    volume ??
    savedServicesOf(snapshot)
      .flatMap(({ body }) =>
        classifyMounts(effectiveSpecOf(body)).map(({ source }) => cleanPath(source)),
      )
      .find((path) => volumeRepositoryName(path, prefix ?? '') === repository)
  return Name && prefix ? { Volume: { ID: prefix.padEnd(25, '0'), Name } } : undefined
}

/**
 * Returns the newest backup of the first folder that has any.
 *
 * @param folders - The folders of one repository, the highest epoch first.
 */
async function findNewest(
  open: (folder: string) => Restic,
  Name: string,
  folders: readonly string[],
): Promise<Backup | undefined> {
  for (const folder of folders) {
    const snapshots = await open(folder)
      .snapshots()
      .catch((error: unknown) => {
        if (isFault(error, 'backup/no-repository')) return []
        throw error
      })
    const [newest] = unlistedBackups(
      { Name, Backups: [], Outcomes: {} },
      snapshots.map((it) => ({ ...it, folder })),
    )
    if (newest !== undefined) return newest
  }
  return undefined
}
