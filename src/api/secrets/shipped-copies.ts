// What the API does before it stores the secret of a `./` mount's copy.
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { nodesOlderThan } from '#model/cluster/node-versions.ts'
import { shippedPathLabel, type DataSpec } from '#model/secrets/data-object.ts'
import { storedCopyOf } from '#model/secrets/stored-copy.ts'
import { suitsRelease13, unpackFiles } from '#wire/shipped-files.ts'
import type { ApiContext } from '../server/api-context.ts'
import { conflict, unavailable } from '../server/api-error.ts'
import { requireVersion } from '../server/version-guards.ts'

/**
 * Checks that every node can unpack a copy.
 *
 * @throws ApiError 409 otherwise.
 */
export async function requireCopyVersion(catalog: CatalogReader, spec: DataSpec): Promise<void> {
  const path = spec.Labels?.[shippedPathLabel]
  if (path === undefined || nodesOlderThan(catalog, '1.4').length === 0) return
  const entries = await unpackFiles(Buffer.from(spec.Data ?? '', 'base64'))
  if (entries !== null && suitsRelease13(entries)) return
  requireVersion(catalog, `the copy of ${path}, for its size, links or names,`, { version: '1.4' })
}

/** Whether a secret stands for a large copy whose blob no manager has. */
export async function lacksBlob({ deps }: ApiContext, spec: DataSpec): Promise<boolean> {
  const copy = storedCopyOf(spec)
  return copy !== undefined && !(await deps.blobs.locate([copy.Digest])).has(copy.Digest)
}

/**
 * Gives a majority of the managers the blob of a large copy, so that it outlasts what Raft outlasts.
 *
 * @throws ApiError 409 if it was not uploaded, or 503 if too few managers take it.
 */
export async function replicateCopy(
  { deps: { blobs } }: ApiContext,
  spec: DataSpec,
  signal: AbortSignal,
): Promise<void> {
  const copy = storedCopyOf(spec)
  if (copy === undefined) return
  const what = `the copy of ${spec.Labels?.[shippedPathLabel]} was not stored`
  const blob = (await blobs.locate([copy.Digest])).get(copy.Digest)
  if (blob?.Size !== copy.Size) throw conflict(what, 'no manager has its files', 'deploy again')

  await blobs.replicate([blob], signal).catch((error: unknown) => {
    const hint =
      'bring back the managers that are down, or free some space there; then deploy again'
    throw unavailable(what, describeFault(error), hint)
  })
}
