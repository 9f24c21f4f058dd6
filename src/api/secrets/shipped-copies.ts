// What the API does before it stores the secret of a `./` mount's copy.
import { describeFault } from '#mesh/base/mesh-error.ts'
import { shippedPathLabel, type DataSpec } from '#model/secrets/data-object.ts'
import { storedCopyOf } from '#model/secrets/stored-copy.ts'
import type { ApiContext } from '../server/api-context.ts'
import { conflict, unavailable } from '../server/api-error.ts'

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
