// The restore of a stack's backups into the volumes of another stack, such as one for staging.
import { generateId } from '#mesh/base/ids.ts'
import { listOf } from '#model/formats/words.ts'
import type { ClusterView } from '#model/observed.ts'
import type { StackRestorePlan, VolumeRestoreRequest } from '#model/responses/recovery.ts'
import { servicesInStack, stackOfService } from '#model/service.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { maxVolumeNameLength } from '#model/volumes/mounts.ts'
import { nameInCopy, type StackCopy } from '#model/volumes/stack-copy.ts'
import { volumesOfStack } from '#model/volumes/stack-restore.ts'
import { groupOf } from '#model/volumes/transfer-groups.ts'
import { deviceOf, usesByName } from '#model/volumes/users.ts'
import { unstoredVolume, volumesNamed, type VolumeView } from '#model/volumes/volume.ts'
import type { ApiContext } from '../server/api-context.ts'
import { badRequest, conflict, missing } from '../server/api-error.ts'
import { prepareRestore, type PreparedRestore } from './prepare-restore.ts'
import { hasUnlistedData, requireIdle, type RestoreScope } from './restore-scope.ts'
import { chooseSources } from './restore-sources.ts'
import {
  isRestorable,
  mountsOf,
  rejectOtherHold,
  rejectVolumeFlags,
  requireFiles,
  scopesOf,
  startHeld,
} from './restore-stack.ts'
import type { CommandListings } from './same-run.ts'

/**
 * Plans the restore of one run of a stack into the volumes of its copy, and starts it if the request
 * confirms it. It holds only the copy's volumes, and replaces them again each time.
 *
 * @throws ApiError 404 if a backup is missing, or 409 if a volume is not the copy's alone.
 */
export async function restoreStackCopy(
  context: ApiContext,
  view: ClusterView,
  stacks: StackCopy,
  wanted: VolumeRestoreRequest,
): Promise<StackRestorePlan> {
  const { stack, copy } = stacks
  const { At, Target, Confirmed, Node } = wanted
  if (copy === stack) throw badRequest(`${stack} is no copy of itself`, undefined, 'leave out --as')
  const all = volumesOfStack(view.catalog, stack)
  rejectVolumeFlags(stack, all, { ...wanted, Node: undefined })

  const destinations = new Map<string, VolumeView>()
  for (const volume of all.filter((it) => isRestorable(view, it))) {
    const name = nameInCopy(view.catalog, volume.name, stacks)
    if (name === null) continue
    if ([...destinations.values()].some((it) => it.name === name)) {
      throw conflict(`several volumes of ${stack} would become ${name}`, undefined, oneByOne)
    }
    destinations.set(volume.id, volumeOfCopy(context, view, name, copy))
  }
  const sources = all.filter(({ id }) => destinations.has(id))
  if (sources.length === 0) {
    const what = `stack ${stack} has no volume with a backup that ${copy} would not share`
    throw missing(what, undefined, `\`meshctl backup ls ${stack}\` says what is backed up`)
  }

  // A stack's data shares one node, so a new volume goes where the copy has its others.
  const homeOfCopy = [...destinations.values()].find(({ home }) => home !== null)?.home
  const together: CommandListings = new Map()
  const preparePart = async ({ owners }: RestoreScope): Promise<PreparedRestore> => {
    const volumes = owners.flatMap(({ id }) => destinations.get(id) ?? [])
    const users = volumes.flatMap((it) => groupOf(view.catalog, it).users)
    const scope: RestoreScope = {
      group: { volumes, users },
      owners,
      isRenamed: true,
      leftOut: [],
      stack,
      together,
    }
    const request = {
      At,
      Target,
      Confirmed,
      Node: Node ?? volumes[0]?.home ?? homeOfCopy ?? undefined,
    }

    const chosen = await chooseSources(context, view, scope, request, false)
    for (const source of chosen.sources) requireFiles(stack, source)
    return prepareRestore(context, view, scope, request, chosen)
  }
  const parts = await Array.fromAsync(scopesOf(view, sources), preparePart)
  if (Confirmed !== undefined) await context.write(parts.flatMap((part) => startHeld(copy, part)))

  return {
    Stack: copy,
    Parts: parts.map(({ plan }) => plan),
    Volumes: [...destinations.values()].map(({ id, name }) => ({
      ID: id,
      Name: name,
      State: 'planned',
    })),
    LeftAlone: mountsOf(view, stack).filter((name) => !sources.some((it) => it.name === name)),
    Warnings: warnOfHostPaths(
      view,
      all.filter((it) => isRestorable(view, it) && !sources.includes(it)),
      copy,
    ),
  }
}

/** Names the files and folders that are left alone only because the copy is not deployed yet. */
function warnOfHostPaths(view: ClusterView, left: readonly VolumeView[], copy: string): string[] {
  const paths = left.map(({ name }) => name).filter(isKeptFolder)
  if (paths.length === 0 || servicesInStack(view.catalog, copy).length > 0) return []
  return [`if ${copy} gets other paths for ${listOf(paths)}, repeat this command after its deploy`]
}

const oneByOne = 'restore each volume by its name, with --as'

/** Returns the volume of this name, or a new one. It refuses data that anything but the copy may use. */
function volumeOfCopy(
  context: ApiContext,
  view: ClusterView,
  name: string,
  copy: string,
): VolumeView {
  const refuse = (why: string): never => {
    throw conflict(`cannot restore into volume ${name}`, why, 'choose another name with --as')
  }
  if (name.length > maxVolumeNameLength) refuse('the name is too long')

  const uses = usesByName(view.catalog)
  const services = (uses.get(name) ?? []).map(({ service }) => service)
  const device = deviceOf(services, name)
  // Two volumes with `o=bind` may be the same folder.
  const ofDevice = [...uses.values()]
    .flat()
    .filter(({ mount }) => device && mount.device === device)
  const stranger = [...services, ...ofDevice.map(({ service }) => service)].find(
    (service) => stackOfService(service) !== copy,
  )
  if (stranger !== undefined) refuse(`${stranger.name} uses it, and is not in stack ${copy}`)

  const [stored, other] = volumesNamed(view.catalog, name)
  if (other !== undefined) refuse('it has several homes')
  const volume = stored ?? unstoredVolume(generateId(context.deps.random), name)
  if (stored === undefined && hasUnlistedData(view, volume)) {
    refuse('a node has data under that name')
  }
  rejectOtherHold(copy, volume)
  return requireIdle(view, volume)
}
