// Refuses the features that a node of the previous release would mishandle.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { nodesOlderThan } from '#model/cluster/node-versions.ts'
import { conflict } from './api-error.ts'

interface Requirement {
  /** The first minor release with the feature, such as `1.5`. */
  readonly version: string
  /** Limits the requirement to managers. Without it, every node must have the version. */
  readonly role?: 'manager'
}

/**
 * Checks that the nodes run a version of meshd that has `feature`.
 *
 * @throws ApiError 409 that names `feature`, and the first node that is too old for it.
 */
export function requireVersion(
  catalog: CatalogReader,
  feature: string,
  { version, role }: Requirement,
): void {
  const [older] = nodesOlderThan(catalog, version, role)
  if (older === undefined) return
  const what = `${feature} needs meshd ${version} on every ${role ?? 'node'}`
  throw conflict(what, `node ${older}`, 'upgrade that node')
}
