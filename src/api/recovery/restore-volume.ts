// `POST /mesh/volumes/{reference}/restore`: returns a volume to one of its copies, or to no data.
import * as z from 'zod'
import { isExcludedVolume } from '#model/backup/planning/coverage.ts'
import { listOf } from '#model/formats/words.ts'
import type { ClusterView } from '#model/observed.ts'
import { stackOfService } from '#model/service.ts'
import { restoreCommand } from '#model/volumes/advice.ts'
import { isNodeLost, listCopies } from '#model/volumes/copies.ts'
import { findServiceWithPartner } from '#model/volumes/members.ts'
import { maxVolumeNameLength, volumeNamePattern } from '#model/volumes/mounts.ts'
import { restoreStackCommand, stackNamedBy, volumesOfStack } from '#model/volumes/stack-restore.ts'
import { createVolume, updateVolume, type VolumeView } from '#model/volumes/volume.ts'
import { retryOnContention, type ApiContext } from '../server/api-context.ts'
import { conflict } from '../server/api-error.ts'
import { decodeBody } from '../server/decode.ts'
import { sendJson, type EndpointRequest } from '../server/request-context.ts'
import { nameOfNode } from '../volumes/lookup.ts'
import { snapshotId, timeOrId } from './choose-backup.ts'
import { prepareRestore } from './prepare-restore.ts'
import { scopeOf, type RestoreScope } from './restore-scope.ts'
import { chooseSources, rejectDump } from './restore-sources.ts'
import { restoreStackCopy } from './restore-stack-copy.ts'
import { restoreStack } from './restore-stack.ts'
import { listingsOfCommand } from './same-run.ts'

const text = z.string().min(1).max(300)

const requestSchema = z
  .strictObject({
    From: text.optional(),
    Empty: z.boolean().optional(),
    Only: z.boolean().optional(),
    At: timeOrId.optional(),
    Target: text.optional(),
    As: z
      .string()
      .max(maxVolumeNameLength)
      .regex(volumeNamePattern, 'is not a valid volume name')
      .optional(),
    Node: text.optional(),
    ConfirmedNodes: z.record(text, text).optional(),
    Confirmed: z
      .array(
        z.strictObject({
          Volume: text,
          Target: text,
          Repository: text,
          Snapshot: snapshotId,
          TakenAt: text,
          IsVerified: z.boolean(),
          IsDump: z.boolean(),
          Bytes: z.number().exactOptional(),
          IdRange: z.string().exactOptional(),
        }),
      )
      .optional(),
  })
  .refine(
    ({ From, Empty, At }) => [From, Empty, At].filter(Boolean).length < 2,
    'takes only one of From, Empty and At',
  )

/**
 * Plans the restore of a volume or of a stack, and responds with the plan. It starts the
 * restore if the request confirms it.
 *
 * @param route - `failover` restores one task of a lost node or cluster. It needs a home that is down,
 *   and takes the run that the stack would get, even if a disk has a newer copy.
 */
export async function restoreVolume(
  route: 'restore' | 'failover',
  context: ApiContext,
  request: EndpointRequest<'POST /mesh/volumes/{}/restore' | 'POST /mesh/volumes/{}/failover'>,
): Promise<void> {
  context.requireManager()
  const wanted = await decodeBody(request, requestSchema, 'request')

  const response = await retryOnContention(context, async (view) => {
    const stack = route === 'restore' ? stackNamedBy(view.catalog, request.reference) : undefined
    if (stack !== undefined && wanted.As !== undefined) {
      return await restoreStackCopy(context, view, { stack, copy: wanted.As }, wanted)
    }
    if (stack !== undefined) return await restoreStack(context, view, stack, wanted)

    const scope = scopeOf(context, view, request.reference, wanted)
    if (route === 'failover') requireLostHome(view, scope)
    const searched =
      route === 'failover'
        ? { ...scope, together: listingsOfCommand(request.query.get('command')) }
        : scope
    const chosen = await chooseSources(context, view, searched, wanted, route === 'failover')
    if (!scope.isRenamed) for (const source of chosen.sources) rejectDump(view, source)
    if (route === 'restore') chosen.warnings.push(...warnOfOtherVolumes(view, scope))
    const { plan, bodies } = prepareRestore(context, view, scope, wanted, chosen)
    if (route === 'failover' && plan.ShrunkenRun && wanted.Confirmed === undefined) {
      return { ...plan, RestoreCommand: commandForLostVolumes(view, scope) }
    }
    if (wanted.Confirmed === undefined) return plan

    await context.write(
      bodies.map(([volume, body]) =>
        volume.version === 0 ? createVolume(volume.id, body) : updateVolume(volume, body),
      ),
    )
    const transfer = bodies[0]?.[1].Transfer
    return { ...plan, ...(transfer && { TransferID: transfer.Id }) }
  })
  sendJson(request, 200, response)
}

/** Returns the command that restores a scope: with its whole stack if that replaces no live data. */
function commandForLostVolumes(view: ClusterView, { group, owners }: RestoreScope): string {
  const { catalog } = view
  const isLostWithFiles = (volume: VolumeView): boolean =>
    volume.home !== null &&
    isNodeLost(view, volume.home) &&
    !listCopies(view, volume).some(({ IsDump }) => IsDump)
  const stack = group.users
    .flatMap(({ service }) => stackOfService(service) ?? [])
    .find((name) => {
      const volumes = volumesOfStack(catalog, name)
      return volumes.some(({ id }) => id === owners[0].id) && volumes.every(isLostWithFiles)
    })
  return stack === undefined ? restoreCommand(view, owners[0]) : restoreStackCommand(catalog, stack)
}

function requireLostHome(
  view: ClusterView,
  { owners: [{ name, home }], isRenamed }: RestoreScope,
): void {
  if (!isRenamed && home !== null && isNodeLost(view, home)) return
  const place = home === null ? '' : nameOfNode(view, home)
  throw conflict(
    `volume ${name} needs no failover`,
    place === '' ? 'it has no home' : `its home ${place} is up, and has newer data than any backup`,
    '`meshctl volume move` takes its data to another node, and `meshctl volume restore` replaces it',
  )
}

/**
 * Names the other volumes of the stack, whose data may no longer match after this restore. A member
 * whose partners run gets no such warning, because a restore of the stack would roll back those partners.
 */
function warnOfOtherVolumes(view: ClusterView, { group }: RestoreScope): string[] {
  const { catalog } = view
  if (group.volumes.some((volume) => findServiceWithPartner(view, volume))) return []

  const isFailover = group.volumes.some(({ home }) => home !== null && isNodeLost(view, home))
  const cost = isFailover ? ', but also rolls back the volumes whose nodes are up' : ''
  const stacks = new Set(group.users.flatMap(({ service }) => stackOfService(service) ?? []))
  return [...stacks].flatMap((stack) => {
    const others = volumesOfStack(catalog, stack)
      .filter(({ id }) => !group.volumes.some((volume) => volume.id === id))
      .filter((volume) => !isExcludedVolume(catalog, volume))
      .map(({ name }) => name)
    if (others.length === 0) return []
    return `stack ${stack} also has ${listOf(others)}, whose data stays and may then not match; \`${restoreStackCommand(catalog, stack)}\` restores the whole stack${cost}`
  })
}
