// `POST /mesh/recovery`: gives a new cluster the state of a lost one, from a backup target.
import * as z from 'zod'
import { describeFault, isFault, quote } from '#mesh/base/mesh-error.ts'
import type { Change } from '#mesh/catalog/types.ts'
import type { RepositoryAccess } from '#model/backup/access.ts'
import { imagesFolder } from '#model/backup/image-snapshots.ts'
import { blobsOf } from '#model/images/image.ts'
import { blobsOfCopies } from '#model/secrets/stored-copy.ts'
import { restoreImages } from '#node/backup/image-backups.ts'
import { backupTargetByName } from '#model/backup/target.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import type { ClusterView } from '#model/observed.ts'
import type { RecoveryPlan, RecoveryRequest } from '#model/responses/recovery.ts'
import { splitIntoBatches } from '#model/transactions.ts'
import { planSurvivors } from '#model/volumes/survivors.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import { planRestore } from '../cluster/restore-plan.ts'
import type { ClusterSnapshot } from '../cluster/snapshot-file.ts'
import { writeBatches } from '../cluster/snapshot.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { decodeBody } from '../server/decode.ts'
import { sendJson, type RequestContext } from '../server/request-context.ts'
import { lostMountsOf, withAwaitedMounts, withStoppedServices } from './awaited-mounts.ts'
import { snapshotId, timeOrId } from './choose-backup.ts'
import {
  bodiesOf,
  formerNodesOf,
  hasState,
  lostVolumesOf,
  planEpochs,
  planLabels,
  planReceivers,
  planTargets,
  stateToRestore,
} from './recovery-plan.ts'
import { readState, type SavedState } from './saved-state.ts'
import {
  awaitOwnVolumes,
  caKeyOf,
  planSuccession,
  planTakeover,
  requireLostManagers,
} from './takeover.ts'
import { surveyTargets } from './target-survey.ts'

const requestSchema = z.strictObject({
  Address: z.string().max(1024),
  Password: z.string().min(1).max(1024),
  Credentials: z.string().max(65_536).optional(),
  At: timeOrId.optional(),
  IsDrill: z.boolean().default(false),
  Confirmed: snapshotId.optional(),
})

const imagesTimeoutMs = 3_600_000

/**
 * Restores a lost cluster's state from a backup target, or only responds with the plan until the
 * client confirms it. The volumes keep their former homes, so their tasks wait until the client has
 * failed each over. A repeated request does only what is missing.
 *
 * On a worker whose managers are lost, the confirmed request only creates the new cluster.
 */
export const recoverCluster: ApiHandler<'POST /mesh/recovery'> = async (context, request) => {
  const wanted = await decodeBody(request, requestSchema, 'request')
  const recover = context.isManager ? recoverOnManager : takeOver
  sendJson(request, 200, await recover(context, wanted, request))
}

/** Lets a worker replace its lost cluster by an empty one, once it has read the backup. */
async function takeOver(
  context: ApiContext,
  wanted: RecoveryRequest,
  request: RequestContext,
): Promise<RecoveryPlan> {
  requireLostManagers(context, request, wanted)
  const found = await readState(context, context.localView(), wanted)
  const plan = {
    ...describeState(context, found),
    ...planTakeover(context, found.saved, found.target.Name),
    ...(found.Warnings.length > 0 && { Warnings: found.Warnings }),
    IsResumed: false,
    MissingNodes: [],
  }
  if (wanted.Confirmed === undefined) return plan

  // A manager may have returned during the read.
  requireLostManagers(context, request, wanted)
  await context.deps.membership.takeOver(context.deps.advertiseAddress)
  return plan
}

async function recoverOnManager(
  context: ApiContext,
  wanted: RecoveryRequest,
): Promise<RecoveryPlan> {
  const found = await readState(context, await context.linearizableView(), wanted)
  const { reached, accessTo, backup, saved, target, Warnings } = found
  const view = await context.linearizableView()
  const { node, clock, log, succession } = context.deps
  const IsResumed = hasState(view.catalog, saved, target)

  // The targets may have backups that are newer than the saved state.
  const isLimited = wanted.At !== undefined
  const survey = await surveyTargets(context, {
    view,
    snapshot: saved,
    name: target.Name,
    reached,
    isLimited,
  })
  const snapshot = withAwaitedMounts(survey.snapshot)
  Warnings.push(...survey.warnings)

  const isWritten = IsResumed && backupTargetByName(view.catalog, target.Name) !== undefined
  const formerNodes = formerNodesOf(view.catalog, snapshot)
  // One that was removed after the first attempt stays removed.
  let Volumes = lostVolumesOf(view, snapshot, formerNodes, target.Name).filter(
    ({ ID }) => !isWritten || view.catalog.get('volume', ID) !== undefined,
  )

  let Mounts: RecoveryPlan['Mounts']
  if (wanted.Confirmed !== undefined) {
    const write = (plan: (view: ClusterView) => Parameters<typeof splitIntoBatches>[0]) =>
      retryOnContention(context, (now) => writeBatches(context, splitIntoBatches(plan(now))))
    if (!wanted.IsDrill) await write((now) => planSuccession(now, saved, node.self))
    // Before the services, whose tasks would fail without their images.
    Warnings.push(...(await recoverImages(context, snapshot, accessTo(imagesFolder), backup.AtMs)))
    if (!isWritten) {
      await write(({ catalog }) => planLabels(catalog, formerNodesOf(catalog, snapshot)))
      const options = { clusterId: node.clusterId, nowMs: clock.nowMs() }
      const state = stateToRestore(snapshot, target, reached)
      const { catalog } = context.localView()
      // An attempt was interrupted, and the cluster has got objects of its own since. Those stay.
      const isWanted = (change: Change): boolean =>
        !IsResumed ||
        (change.kind === 'create' && !change.object.claims.some((it) => catalog.holder(it)))
      const { batches } = planRestore(catalog, state, options)
      const wantedBatches = batches.map((it) => withStoppedServices(snapshot, it.filter(isWanted)))
      await writeBatches(
        context,
        wantedBatches.filter(({ length }) => length > 0),
      )
    }

    await write(({ catalog }) => planEpochs(catalog, snapshot))
    await write(({ catalog }) =>
      planTargets(catalog, snapshot, target, { ...reached, isDrill: wanted.IsDrill === true }),
    )
    if (!isWritten) await awaitOwnVolumes(context, saved)
    await write(planSurvivors)

    // The constraints are known only now that the services are restored.
    const written = await context.linearizableView()
    const waiting = lostVolumesOf(written, snapshot, formerNodes, target.Name)
    Mounts = lostMountsOf(written)
    Volumes = Volumes.flatMap((volume) => waiting.find(({ ID }) => ID === volume.ID) ?? [])
    if (!wanted.IsDrill) await write(({ catalog }) => planReceivers(catalog, node.clusterId))
    log.warn({ backup: backup.ID, from: snapshot.clusterId }, 'recovered the state of a cluster')
  }

  const wasMember = succession.formerMembership?.clusterId === saved.clusterId
  const hasSigned = wanted.Confirmed !== undefined && !wanted.IsDrill && caKeyOf(saved) !== ''
  return {
    ...describeState(context, found),
    IsResumed,
    Volumes,
    ...(wasMember && hasSigned && { StopsFormerNodes: true }),
    ...(Mounts && { Mounts }),
    ...(Warnings.length > 0 && { Warnings }),
    MissingNodes: formerNodes.flatMap(({ name, successor }) => (successor ? [] : name)).toSorted(),
  }
}

/** Returns the fields of a plan that follow from the backup alone. */
function describeState({ deps }: ApiContext, { backup, saved, target }: SavedState) {
  const count = (kind: string): number => saved.objects.filter((it) => it.kind === kind).length
  return {
    Snapshot: backup.ID,
    TakenAt: formatRfc3339(saved.takenAtMs),
    Now: formatRfc3339(deps.clock.nowMs()),
    Target: target.Name,
    Counts: {
      service: count('service'),
      network: count('network'),
      secret: count('secret'),
      config: count('config'),
    },
  }
}

/** Restores the blobs of the snapshot's pushed images. Returns a warning if that fails, because the data must not wait. */
async function recoverImages(
  { deps }: ApiContext,
  snapshot: ClusterSnapshot,
  access: RepositoryAccess,
  stateAtMs: number,
): Promise<string[]> {
  const copies = blobsOfCopies(bodiesOf(snapshot, 'secret').map(({ Spec }) => Spec))
  const wanted = [...blobsOf(bodiesOf(snapshot, 'image')), ...copies]
  using limit = deadline(deps.clock, imagesTimeoutMs)
  try {
    await restoreImages(
      deps.openRepository(access, limit.signal),
      deps.blobs.store,
      wanted,
      stateAtMs,
    )
    return []
  } catch (error) {
    if (isFault(error, 'backup/no-repository')) return []
    return [
      `the pushed images cannot be read: ${quote(describeFault(error))}; repeat this command to try again`,
    ]
  }
}
