import { errorMessage, isFault } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { nodesOlderThan } from '#model/cluster/node-versions.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { splitIntoBatches } from '#model/transactions.ts'
import { planSurvivors } from '#model/volumes/survivors.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { conflict, notFound, unavailable } from '../server/api-error.ts'
import { readBody } from '../server/request-body.ts'
import { queryFlag, sendJson, type RequestContext } from '../server/request-context.ts'
import { writeChunk } from '../server/streaming.ts'
import { planRestore, restoredKinds, type RestorePlan } from './restore-plan.ts'
import { decodeSnapshot, encodeSnapshot, maxSnapshotBytes, takeSnapshot } from './snapshot-file.ts'

/** `GET /mesh/snapshot`: a backup of the catalog. It contains all secrets of the cluster. */
export const saveSnapshot: ApiHandler<'GET /mesh/snapshot'> = async (context, request) => {
  const { catalog } = await context.linearizableView()
  const { node, clock, log, version } = context.deps
  const metadata = { clusterId: node.clusterId, takenAtMs: clock.nowMs() }
  const snapshot = takeSnapshot(catalog, metadata, version)
  log.info({ index: snapshot.index }, 'saved a cluster snapshot')
  await sendSnapshot(request, await encodeSnapshot(snapshot))
}

/** `GET /mesh/snapshots`: the snapshots that this manager keeps. It needs no quorum. */
export const listSavedSnapshots: ApiHandler<'GET /mesh/snapshots'> = async (context, request) => {
  context.requireManager()
  const { snapshots } = context.deps
  await snapshots.capture()
  const Snapshots = (await snapshots.list()).map(({ index, takenAtMs, bytes, services }) => {
    return {
      ID: String(index),
      TakenAt: formatRfc3339(takenAtMs),
      Bytes: bytes,
      Services: services,
    }
  })
  sendJson(request, 200, { Snapshots, Error: snapshots.error })
}

/**
 * `GET /mesh/snapshots/{id}`: a snapshot that this manager keeps, as a file that
 * `POST /mesh/snapshot` takes.
 */
export const readSavedSnapshot: ApiHandler<'GET /mesh/snapshots/{}'> = async (context, request) => {
  context.requireManager()
  const file = await context.deps.snapshots.read(request.reference)
  if (file === null) throw notFound('snapshot', request.reference)
  await sendSnapshot(request, [file])
}

async function sendSnapshot(request: RequestContext, chunks: readonly Uint8Array[]): Promise<void> {
  const bytes = chunks.reduce((sum, chunk) => sum + chunk.length, 0)
  request.res.writeHead(200, {
    'content-type': 'application/octet-stream',
    'content-length': bytes,
    'cache-control': 'no-store',
  })
  for (const chunk of chunks) if (!(await writeChunk(request.res, chunk))) return
  request.res.end()
}

/**
 * `POST /mesh/snapshot`: restores a backup into the running cluster, or with `dry-run` only plans that.
 *
 * @throws ApiError 409 for another cluster's snapshot, unless this one is empty and `foreign` is
 *   set.
 */
export const restoreSnapshot: ApiHandler<'POST /mesh/snapshot'> = async (context, request) => {
  context.requireManager()
  const file = await readBody(request.req, maxSnapshotBytes)
  const isDryRun = queryFlag(request.query, 'dry-run')
  // The restore itself may be the mistake.
  if (!isDryRun) await context.deps.snapshots.capture()

  const { catalog } = await context.linearizableView()
  const snapshot = decodeSnapshot(file, (version) => requireManagersOf(version, catalog))
  const { node, clock, log } = context.deps
  if (snapshot.clusterId !== node.clusterId) {
    checkForeignSnapshot(snapshot.clusterId, catalog, queryFlag(request.query, 'foreign'))
  }

  const plan = planRestore(catalog, snapshot, { clusterId: node.clusterId, nowMs: clock.nowMs() })
  const result = {
    Created: plan.created,
    Updated: plan.updated,
    Removed: plan.removed,
    MissingNodes: plan.missingNodes,
    TakenAt: formatRfc3339(snapshot.takenAtMs),
    Now: formatRfc3339(clock.nowMs()),
  }
  if (isDryRun) return sendJson(request, 200, result)

  await writeBatches(context, plan.batches)
  if (snapshot.clusterId !== node.clusterId) {
    await retryOnContention(context, (view) =>
      writeBatches(context, splitIntoBatches(planSurvivors(view))),
    )
  }

  const fields = { takenFromIndex: snapshot.index, transactions: plan.batches.length }
  log.warn(fields, 'restored the cluster from a snapshot')
  sendJson(request, 200, result)
}

/**
 * Refuses a snapshot taken by meshd `version` if any manager is older. An older manager would
 * mishandle the objects that its version does not know.
 */
export function requireManagersOf(version: string, catalog: CatalogReader): void {
  const older = nodesOlderThan(catalog, version, 'manager')
  if (older.length === 0) return
  throw conflict(
    'the snapshot is newer than the managers',
    `meshd ${version} took it, but ${older.join(', ')}`,
    'upgrade all managers first; nothing was changed',
  )
}

function checkForeignSnapshot(origin: string, catalog: CatalogReader, isAccepted: boolean): void {
  const count = restoredKinds.flatMap((kind) => catalog.list(kind)).length
  if (count === 0 && isAccepted) return
  const content =
    count === 0 ? '' : `, and this cluster already has ${count} services or other objects`
  throw conflict(
    'the snapshot belongs to another cluster',
    `it was taken from cluster ${origin}${content}`,
    count === 0
      ? 'use --accept snapshot:foreign to import its services; this cluster keeps its own tokens and nodes'
      : 'restore it on an empty cluster, with --accept snapshot:foreign',
  )
}

/**
 * Writes the transactions of a restore, one after the other. Each batch is atomic. Repeating an
 * interrupted restore applies only the missing changes.
 */
export async function writeBatches(
  context: ApiContext,
  batches: RestorePlan['batches'],
): Promise<void> {
  for (const [index, batch] of batches.entries()) {
    try {
      await context.write(batch)
    } catch (error) {
      if (index === 0 || isFault(error, 'raft/too-large')) throw error
      throw unavailable(
        `the restore stopped after ${index} of ${batches.length} transactions`,
        errorMessage(error),
        'restore the same snapshot again to complete it',
      )
    }
  }
}
