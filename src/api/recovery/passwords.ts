// `GET /mesh/backups/passwords`: what an operator needs for a restore with restic alone.
import { backupReportsOf } from '#manager/backup/planning/status.ts'
import { parseTargetAddress, repositoryUrl } from '#model/backup/address.ts'
import { foldersOf } from '#model/backup/repository.ts'
import { backupTargetByName } from '#model/backup/target.ts'
import { repositoryPassword } from '#node/backup/repository.ts'
import { selectReports } from '../backup/backups.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { sendJson } from '../server/request-context.ts'

/**
 * Lists the restic address and password of each folder that has backups, the newest first. It takes
 * the parameters of `GET /mesh/backups`, and needs no quorum.
 */
export const listPasswords: ApiHandler<'GET /mesh/backups/passwords'> = (context, request) => {
  context.requireManager()
  const { catalog } = context.localView()
  const reports = backupReportsOf(catalog, context.deps.clock.nowMs())
  const entries = selectReports(reports, request.query, catalog).flatMap((report) => {
    const { Target } = report
    const target = backupTargetByName(catalog, Target)
    const address = parseTargetAddress(target?.Address ?? '')
    if (target === undefined || 'problem' in address) return []
    return (report.Backups.length > 0 ? foldersOf(report) : [report.Name]).map((Name) => {
      const Repository =
        address.kind === 'node'
          ? `${address.node}:DATA_DIR-backups/${Name}`
          : repositoryUrl(address, Name)
      return { Target, Name, Repository, Password: repositoryPassword(target.Password, Name) }
    })
  })
  request.res.setHeader('cache-control', 'no-store')
  sendJson(request, 200, entries)
}
