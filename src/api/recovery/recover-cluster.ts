// `POST /mesh/recovery`: gives a new cluster the state of a lost one, from a backup target.
import * as z from 'zod'
import { nodeId } from '#mesh/base/ids.ts'
import { causeOf, describeFault, isFault, quote } from '#mesh/base/mesh-error.ts'
import type { Change } from '#mesh/catalog/types.ts'
import type { RepositoryAccess } from '#model/backup/access.ts'
import { imagesFolder } from '#model/backup/image-snapshots.ts'
import { blobsOf } from '#model/images/image.ts'
import { restoreImages } from '#node/backup/image-backups.ts'
import { parseTargetAddress } from '#model/backup/address.ts'
import { stateRepositoryName } from '#model/backup/repository.ts'
import { unlistedBackups } from '#model/backup/retention.ts'
import { backupTargetByName } from '#model/backup/target.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import type { ClusterView } from '#model/observed.ts'
import type { RecoveryPlan, RecoveryRequest } from '#model/responses/recovery.ts'
import { planSurvivors } from '#model/volumes/survivors.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import { repositoryPassword, scanHostKeys } from '#node/backup/repository.ts'
import { isInterruption } from '#node/backup/run/repeat.ts'
import { findNode } from '../cluster/nodes.ts'
import { planRestore, splitIntoBatches } from '../cluster/restore-plan.ts'
import {
  decodeSnapshot,
  maxSnapshotBytes,
  stateFileName,
  type ClusterSnapshot,
} from '../cluster/snapshot-file.ts'
import { requireManagersOf, writeBatches } from '../cluster/snapshot.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { ApiError, badRequest, missing, unavailable } from '../server/api-error.ts'
import { decodeBody } from '../server/decode.ts'
import { sendJson } from '../server/request-context.ts'
import { lostMountsOf, withAwaitedMounts, withStoppedServices } from './awaited-mounts.ts'
import { matchesAt, snapshotId, timeOrId } from './choose-backup.ts'
import {
  bodiesOf,
  formerNodesOf,
  hasState,
  lostVolumesOf,
  planEpochs,
  planLabels,
  planReceivers,
  planTargets,
  savedTargetOf,
  stateToRestore,
  type ReachedTarget,
} from './recovery-plan.ts'
import { surveyTargets } from './target-survey.ts'

const requestSchema = z.strictObject({
  Address: z.string().max(1024),
  Password: z.string().min(1).max(1024),
  Credentials: z.string().max(65_536).optional(),
  At: timeOrId.optional(),
  IsDrill: z.boolean().default(false),
  Confirmed: snapshotId.optional(),
})

const readTimeoutMs = 600_000
const imagesTimeoutMs = 3_600_000

/**
 * Restores a lost cluster's state from a backup target, or only responds with the plan until the
 * client confirms it. The volumes keep their former homes, so their tasks wait until the client has
 * failed each over. A repeated request does only what is missing.
 */
export const recoverCluster: ApiHandler<'POST /mesh/recovery'> = async (context, request) => {
  context.requireManager()
  const wanted = await decodeBody(request, requestSchema, 'request')

  const { reached, accessTo, backup, file, Warnings } = await readState(
    context,
    await context.linearizableView(),
    wanted,
  )
  const view = await context.linearizableView()
  const { node, clock, log } = context.deps
  const saved = decodeSnapshot(file, (version) => requireManagersOf(version, view.catalog))
  const target = savedTargetOf(saved, reached)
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
  let Volumes = lostVolumesOf(view, snapshot, formerNodes).filter(
    ({ ID }) => !isWritten || view.catalog.get('volume', ID) !== undefined,
  )

  let Mounts: RecoveryPlan['Mounts']
  if (wanted.Confirmed !== undefined) {
    const write = (plan: (view: ClusterView) => Parameters<typeof splitIntoBatches>[0]) =>
      retryOnContention(context, (now) => writeBatches(context, splitIntoBatches(plan(now))))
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
      planTargets(catalog, snapshot, target, { ...reached, isDrill: wanted.IsDrill }),
    )
    await write(planSurvivors)

    // The constraints are known only now that the services are restored.
    const written = await context.linearizableView()
    const waiting = lostVolumesOf(written, snapshot, formerNodes)
    Mounts = lostMountsOf(written)
    Volumes = Volumes.map((volume) => waiting.find(({ ID }) => ID === volume.ID) ?? volume)
    if (!wanted.IsDrill) await write(({ catalog }) => planReceivers(catalog, node.clusterId))
    log.warn({ backup: backup.ID, from: snapshot.clusterId }, 'recovered the state of a cluster')
  }

  const count = (kind: string): number => snapshot.objects.filter((it) => it.kind === kind).length
  sendJson(request, 200, {
    Snapshot: backup.ID,
    TakenAt: formatRfc3339(snapshot.takenAtMs),
    Now: formatRfc3339(clock.nowMs()),
    Target: target.Name,
    IsResumed,
    Counts: {
      service: count('service'),
      network: count('network'),
      secret: count('secret'),
      config: count('config'),
    },
    Volumes,
    ...(Mounts && { Mounts }),
    ...(Warnings.length > 0 && { Warnings }),
    MissingNodes: formerNodes.flatMap(({ name, successor }) => (successor ? [] : name)).toSorted(),
  })
}

/** Restores the blobs of the snapshot's pushed images. Returns a warning if that fails, because the data must not wait. */
async function recoverImages(
  { deps }: ApiContext,
  snapshot: ClusterSnapshot,
  access: RepositoryAccess,
  stateAtMs: number,
): Promise<string[]> {
  const wanted = blobsOf(bodiesOf(snapshot, 'image'))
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

async function readState(context: ApiContext, view: ClusterView, wanted: RecoveryRequest) {
  const { Address, Password, Credentials: credentials, Confirmed, At } = wanted
  const address = parseTargetAddress(Address)
  if ('problem' in address) throw badRequest('invalid backup target', address.problem)

  try {
    const place = {
      Address,
      ...(address.kind === 'node' && {
        StoreNode: nodeId(findNode(view, address.node, context.deps.node.self).id),
      }),
      ...(address.kind === 'sftp' && { HostKeys: (await scanHostKeys(address)).join('\n') }),
    }
    const accessTo = (folder: string): RepositoryAccess => ({
      ...place,
      Repository: folder,
      Password: repositoryPassword(Password, folder),
      ...(credentials !== undefined && {
        Credentials: Buffer.from(credentials).toString('base64'),
      }),
    })
    const access = accessTo(stateRepositoryName)

    using limit = deadline(context.deps.clock, readTimeoutMs)
    const restic = context.deps.openRepository(access, limit.signal)
    const Warnings: string[] = []
    const onUnreadable = (_id: string, reason: string): void => {
      Warnings[0] = `a backup of the state that may be newer cannot be read: ${reason}`
    }
    const snapshots = (await restic.snapshots({ onUnreadable })).map((it) => ({
      ...it,
      folder: access.Repository,
    }))
    const backups = unlistedBackups(
      { Name: access.Repository, Backups: [], Outcomes: {} },
      snapshots,
    )

    const backup = backups.find((it) => matchesAt(it, Confirmed ?? At))
    if (backup === undefined) {
      throw noState(Address, backups.length > 0 ? `none matches ${Confirmed ?? At}` : undefined)
    }
    const reached: ReachedTarget = { ...place, Password, credentials }
    return {
      reached,
      accessTo,
      backup,
      Warnings,
      file: await restic.readFile(backup.ID, stateFileName, maxSnapshotBytes),
    }
  } catch (error) {
    if (error instanceof ApiError) throw error
    if (isFault(error, 'backup/no-repository')) throw noState(Address)
    if (isFault(error, 'backup/wrong-password')) {
      const hint = 'use the one that `meshctl backup target add` printed'
      throw badRequest(`the password does not open the backups at ${Address}`, undefined, hint)
    }
    const { why, hint } = causeOf(
      error,
      'check the address and the credentials, and that this manager can reach the server',
    )
    const refuse = isInterruption(error) ? unavailable : badRequest
    throw refuse(`cannot read the backups at ${Address}`, quote(why), hint)
  }
}

const noState = (address: string, why?: string): ApiError =>
  missing(
    `${address} has no backup of a cluster's state`,
    why,
    'use the address that was given to `meshctl backup target add`',
  )
