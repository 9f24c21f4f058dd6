// The rules for what the leaders write about backups.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { repositoriesOf, repositoryId, repositoryKind } from '#model/backup/repository.ts'
import { getBody } from '#model/catalog-object.ts'
import { volumesOf } from '#model/volumes/volume.ts'
import type { ReportViolation } from '../seed-search.ts'
import type { Commit } from './committed-log.ts'

/** Checks that a run that has ended never returns, and that a stored backup stays listed until it expires. */
export class BackupChecker {
  readonly #report: ReportViolation
  /** Pairs of a repository's id and a run's id. */
  readonly #ended = new Set<string>()
  /** How many backups of volumes were stored. Each needed a hold that stopped the volume's tasks. */
  stored = 0

  constructor(report: ReportViolation) {
    this.#report = report
  }

  onCommit({ before, after }: Commit): void {
    if (before.list(repositoryKind) === after.list(repositoryKind)) return
    for (const former of repositoriesOf(before)) {
      const id = repositoryId(former.Target, former.Name)
      const { Run, Backups = [], Expired = [] } = getBody(after, repositoryKind, id) ?? {}
      if (former.Run && former.Run.ID !== Run?.ID) this.#ended.add(`${id} ${former.Run.ID}`)
      if (Run && this.#ended.has(`${id} ${Run.ID}`)) {
        this.#report('backups', `run ${Run.ID} of ${id} has returned after its end`)
      }
      // The simulated managers remove nothing, so only the leader's retention may unlist a backup.
      const known = [...Backups.map(({ ID }) => ID), ...Expired]
      const lost = former.Backups.find(({ ID }) => !known.includes(ID))
      if (lost) this.#report('backups', `backup ${lost.ID} of ${id} is no longer listed`)
      if (former.Volume) this.stored += Number(Backups[0]?.ID !== former.Backups[0]?.ID)
    }
  }
}

/** Describes a hold or a run that has not ended, or returns null if there is none. */
export function findOpenBackup(catalog: CatalogReader): string | null {
  const held = volumesOf(catalog).find(({ body }) => body.IsHeldForBackup)
  if (held !== undefined) return `volume ${held.name} is still held for a backup`
  const running = repositoriesOf(catalog).find(({ Run }) => Run !== undefined)
  return running === undefined ? null : `a backup has not ended: ${JSON.stringify(running)}`
}
