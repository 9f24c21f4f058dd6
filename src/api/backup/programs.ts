// Asks the nodes whether they have the programs that a backup target needs.
import * as z from 'zod'
import type { NodeId } from '#mesh/base/ids.ts'
import { backupSubjectsOf } from '#model/backup/planning/coverage.ts'
import { relevantProblems } from '#manager/backup/planning/program-problems.ts'
import { proxyNeedOf, type ProgramProblems } from '#model/backup/programs.ts'
import type { BackupTarget } from '#model/backup/target.ts'
import { managersOf, nodeById } from '#model/node.ts'
import { readNodeError, showNodeError } from '#model/node-errors.ts'
import { remedySchema } from '#wire/remedy-schema.ts'
import { probePrograms } from '#node/copy/versions.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { badRequest } from '../server/api-error.ts'
import { sendJson } from '../server/request-context.ts'

const problem = z.string().max(1024).optional()

/** Validates the `ProgramProblems` of another node. */
export const programProblemsSchema = z.object({
  rsync: problem,
  restic: problem,
  rclone: problem,
  'rclone-sftp': problem,
  remedies: z
    .object({
      rsync: remedySchema,
      restic: remedySchema,
      rclone: remedySchema,
      'rclone-sftp': remedySchema,
    })
    .optional(),
})

export const sendProgramProblems: ApiHandler<'GET /mesh/programs/self'> = async (_, request) => {
  sendJson(request, 200, await probePrograms())
}

/**
 * Returns a warning for each program that a node needs for this target, and lacks or has in a version that is
 * not supported. It leaves a node that does not respond to the doctor.
 *
 * @throws ApiError 400 if a worker has a volume, and no manager could pass its backup on.
 */
export async function checkPrograms(context: ApiContext, target: BackupTarget): Promise<string[]> {
  const query = { path: '/mesh/programs/self', schema: programProblemsSchema } as const
  const outcomes = await context.fanOut.queryAll({ ...query, local: () => probePrograms() })
  const reports = new Map<NodeId, ProgramProblems>()
  for (const [{ id }, outcome] of outcomes) if ('value' in outcome) reports.set(id, outcome.value)

  const { catalog } = context.localView()
  const hasWorker = backupSubjectsOf(catalog, [target]).some(
    ({ volume, isCovered }) =>
      isCovered && nodeById(catalog, volume?.home ?? '')?.role === 'worker',
  )
  const need = proxyNeedOf(target)
  const ofManagers = managersOf(catalog).map(({ id }) => reports.get(id))
  if (hasWorker && target.StoreNode === undefined && ofManagers.every((it) => it?.[need])) {
    const [first] = ofManagers
    const { why, hint } = readNodeError(
      first?.[need] ?? '',
      first?.remedies?.[need],
      'install rclone',
    )
    throw badRequest(
      `no manager can pass the backups of workers to ${target.Address}`,
      why,
      `on every manager, ${hint}`,
    )
  }

  return relevantProblems(catalog, [target], reports).map(
    ({ node, text, remedy }) =>
      `on ${nodeById(catalog, node)?.name}, ${showNodeError(text, remedy)}`,
  )
}
