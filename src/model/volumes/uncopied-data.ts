// Finds the data that a release writes to, and that the release of its restore point did not.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { ServiceView } from '../service.ts'
import { withKeptFolders } from './kept-folders.ts'
import { writesData } from './mounts.ts'
import type { RestorePoint } from './restore-point.ts'
import { mountsOfSlots } from './users.ts'

/** Lists the names of the data that `services` write to, and that a restore point neither has nor names as omitted. */
export function findUncopiedData(
  catalog: CatalogReader,
  services: readonly ServiceView[],
  { Volumes, Omitted }: RestorePoint,
): string[] {
  const known = new Set([...Volumes, ...Omitted].map(({ Name }) => Name))
  const names = services.flatMap((service) =>
    withKeptFolders(catalog, service, mountsOfSlots(service, writesData)).map((it) => it.source),
  )
  return [...new Set(names)].filter((name) => !known.has(name))
}
