// `POST /mesh/backups/restore`: brings back a bind mount or a per-node volume that `mesh.backup.include` lists.
import * as z from 'zod'
import { generateId } from '#mesh/base/ids.ts'
import { includedMountsOf, sourceOnNode } from '#model/backup/planning/included-mounts.ts'
import { hasFolder, repositoriesOf, updateRepository } from '#model/backup/repository.ts'
import type { BackupRepository, MountRestore } from '#model/backup/repository.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { nodeById, type NodeView } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import type { MountRestorePlan } from '#model/responses/recovery.ts'
import { servicesOf, type ServiceView } from '#model/service.ts'
import { tasksOfNode } from '#model/task.ts'
import { maxVolumeNameLength, volumeNamePattern } from '#model/volumes/mounts.ts'
import { volumesNamed } from '#model/volumes/volume.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { conflict, notFound } from '../server/api-error.ts'
import { decodeBody } from '../server/decode.ts'
import { sendJson } from '../server/request-context.ts'
import { findPlace } from '../volumes/lookup.ts'
import { chooseBackup, isNamedBy, timeOrId } from './choose-backup.ts'

const text = z.string().min(1).max(300)

const requestSchema = z.strictObject({
  Name: z.string().min(1).max(4500),
  At: timeOrId.optional(),
  Target: text.optional(),
  Node: text.optional(),
  As: z
    .string()
    .max(maxVolumeNameLength)
    .regex(volumeNamePattern, 'is not a valid volume name')
    .optional(),
  IsConfirmed: z.boolean().default(false),
})

type MountRequest = z.infer<typeof requestSchema>

/**
 * Plans the restore of an included mount from a backup, and responds with the plan. It starts the
 * restore if the request confirms it.
 */
export const restoreMount: ApiHandler<'POST /mesh/backups/restore'> = async (context, request) => {
  context.requireManager()
  const wanted = await decodeBody(request, requestSchema, 'request')
  const { clock, random } = context.deps
  const plan = await retryOnContention(context, async (view): Promise<MountRestorePlan> => {
    const named = repositoriesOf(view.catalog).filter(
      (it) => it.Mount && it.Volume?.Name === wanted.Name,
    )
    const source = named[0]?.Mount?.Source
    if (source === undefined) throw notFound('included mount', wanted.Name)

    const owner = { id: null, name: wanted.Name }
    const {
      backup: Backup,
      warnings,
      shrunkenRun,
    } = await chooseBackup(context, view, owner, wanted)
    const repository = named.find(
      (it) => it.Target === Backup.Target && hasFolder(it, Backup.Repository),
    )
    if (repository === undefined) throw notFound('backup', Backup.Snapshot)
    if (Backup.IsDump && wanted.As === undefined) {
      throw conflict(
        `the backup of ${wanted.Name} is a dump`,
        'only the program that wrote it can load it',
        `save it with \`meshctl backup dump ${wanted.Name} > FILE\`, and load that file`,
      )
    }

    const node = destinationOf(context, view, wanted.Node ?? wanted.Name.slice(source.length + 1))
    const Into = wanted.As ?? source
    if (wanted.As === undefined) requireOwnPlace(view, repository, source, node)
    requireUnkept(view, Into, node, wanted)
    const planned = {
      Backup,
      ...(shrunkenRun && !isNamedBy(Backup, wanted.At) && { ShrunkenRun: shrunkenRun }),
      Repository: repository.Name,
      Into,
      Node: node.name,
      NodeID: node.id,
      Warnings: [...warnings, ...predecessorWarnings(named, repository)],
      Now: formatRfc3339(clock.nowMs()),
    }
    if (!wanted.IsConfirmed) return planned

    if (repository.Run ?? repository.Restore) {
      throw conflict(
        `a run is using the backups of ${wanted.Name}`,
        undefined,
        'try again when `meshctl backup ls` shows its end',
      )
    }
    const Restore: MountRestore = {
      ID: generateId(random),
      Action: 'restore',
      Node: node.id,
      StartedAtMs: clock.nowMs(),
      Folder: Backup.Repository,
      Snapshot: Backup.Snapshot,
      Into,
    }
    await context.write([updateRepository(view.catalog, { ...repository, Restore })])
    return planned
  })
  sendJson(request, 200, plan)
}

function destinationOf(context: ApiContext, view: ClusterView, reference: string): NodeView {
  const id = findPlace(view, reference, context.deps.node.self)
  const node = nodeById(view.catalog, id) as NodeView
  if (node.state === 'down') {
    throw conflict(`cannot restore on ${node.name}`, 'it is down', 'choose another with --node')
  }
  return node
}

/**
 * Checks that `source` may be restored in place on `node`, and that no task uses it there. A
 * template can put a worker's own host name into a path, so another node takes a path only if a
 * spec gives it the same path.
 */
function requireOwnPlace(
  { catalog }: ClusterView,
  { Mount }: BackupRepository,
  source: string,
  node: NodeView,
): void {
  const mountsIt = (service: ServiceView): boolean =>
    includedMountsOf(service).some((mount) => sourceOnNode({ service, mount }, node) === source)
  const services = servicesOf(catalog).filter(mountsIt)
  if (services.length === 0 && Mount?.Node !== node.id) {
    throw conflict(
      `no service includes ${source} on ${node.name}`,
      undefined,
      'deploy the service with mesh.backup.include and stop it, or restore into a new volume with --as',
    )
  }
  const tasks = tasksOfNode(catalog, node.id).filter(({ isRunnable }) => isRunnable)
  const running = services.filter(({ id }) => tasks.some(({ serviceId }) => serviceId === id))
  if (running.length === 0) return
  const names = running.map(({ name }) => name).join(' ')
  throw conflict(
    `${source} is in use on ${node.name}`,
    undefined,
    `run \`meshctl service stop ${names}\`, repeat this command, and then run \`meshctl service start ${names}\`; or restore into a new volume with --as`,
  )
}

/**
 * Refuses to restore a mount over a kept volume, or with `--as` over any volume that exists. A kept
 * volume changes its data only in a transfer, and `--as` replaces nothing.
 */
function requireUnkept(
  view: ClusterView,
  name: string,
  node: NodeView,
  { As }: MountRequest,
): void {
  const homes = volumesNamed(view.catalog, name).filter(
    ({ home }) => As !== undefined || home === node.id,
  )
  const exists = As !== undefined && view.observed.volumes.get(node.id)?.get(name)?.hasData
  if (homes.length === 0 && !exists) return
  throw conflict(`a volume ${name} already exists`, undefined, 'choose another name with --as')
}

/**
 * Returns a warning for each other machine of the same name that has backups of this mount. A
 * machine that has replaced a lost one soon has backups of its own, which are newer and nearly
 * empty.
 */
const predecessorWarnings = (
  named: readonly BackupRepository[],
  chosen: BackupRepository,
): string[] =>
  named.flatMap(({ Mount, Target, Backups: [newest] }) =>
    newest === undefined || Target !== chosen.Target || Mount?.Node === chosen.Mount?.Node
      ? []
      : `another machine of that name has backups of it too; --at ${newest.ID} selects its last one, of ${formatRfc3339(newest.AtMs)}`,
  )
