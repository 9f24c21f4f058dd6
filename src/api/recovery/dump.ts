// `GET /mesh/volumes/{reference}/dump`: the stored output of `mesh.backup.dump`.
import * as z from 'zod'
import { accessTo } from '#model/backup/planning/grants.ts'
import { repositoriesOf } from '#model/backup/repository.ts'
import { backupTargetByName } from '#model/backup/target.ts'
import type { ClusterView } from '#model/observed.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { dumpOriginHeader, type DumpOrigin } from '#model/responses/recovery.ts'
import { stackNamedBy } from '#model/volumes/stack-restore.ts'
import { repositoryPassword } from '#node/backup/repository.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { badRequest, notFound } from '../server/api-error.ts'
import { decode } from '../server/decode.ts'
import { closingSignal } from '../server/streaming.ts'
import { onlyHome, selectVolumes } from '../volumes/lookup.ts'
import { chooseBackup, timeOrId, type BackupOwner } from './choose-backup.ts'

const querySchema = z.object({ at: timeOrId.optional(), target: z.string().optional() })

/**
 * Maximum number of warnings in the header of a dump's response. With `maxWarningLength`, it keeps
 * the header within the 16 KiB that Node accepts.
 */
const maxWarnings = 10
const maxWarningLength = 500

function ownerOf(view: ClusterView, name: string): BackupOwner {
  const isNoVolume = repositoriesOf(view.catalog).some(
    (it) => (it.Mount ?? it.DumpOf) && it.Volume?.Name === name,
  )
  if (isNoVolume) return { id: null, name }
  if (stackNamedBy(view.catalog, name) !== undefined) {
    const hint = `name a volume for which \`meshctl backup ls ${name}\` lists a dump`
    throw badRequest(`a dump belongs to one volume, and ${name} is a stack`, undefined, hint)
  }
  const selection = selectVolumes(view, name)
  return { id: onlyHome(view, selection)?.id ?? null, name: selection.name }
}

/** Streams the newest matching dump. A failure in the middle resets the connection. */
export const sendDump: ApiHandler<'GET /mesh/volumes/{}/dump'> = async (context, request) => {
  const { res, reference } = request
  const { at: At, target: Target } = decode(querySchema, Object.fromEntries(request.query), 'query')
  const view = await context.linearizableView()
  const owner = ownerOf(view, reference)
  const { backup, warnings } = await chooseBackup(context, view, owner, {
    At,
    Target,
    isDump: true,
  })

  const target = backupTargetByName(view.catalog, backup.Target)
  if (target === undefined) throw notFound('backup target', backup.Target)
  if (res.destroyed) return
  const access = accessTo(view.catalog, target, backup.Repository, repositoryPassword)
  const restic = context.deps.openRepository(access, closingSignal(request.req, res))
  // This repairs an unreadable index before the response begins.
  await restic.sizeOf(backup.Snapshot)

  const origin: DumpOrigin = {
    Backup: backup,
    Warnings: warnings.slice(-maxWarnings).map((it) => it.slice(0, maxWarningLength)),
    Now: formatRfc3339(context.deps.clock.nowMs()),
  }
  res.setHeader(dumpOriginHeader, Buffer.from(JSON.stringify(origin)).toString('base64'))
  res.setHeader('content-type', 'application/octet-stream')
  await restic.copyFile(backup.Snapshot, 'dump', res)
  res.end()
}
