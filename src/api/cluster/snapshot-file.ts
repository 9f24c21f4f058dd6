// The file format of `meshctl cluster snapshot`.
import { createHash } from 'node:crypto'
import { setImmediate } from 'node:timers/promises'
import * as z from 'zod'
import { isJsonObject, type JsonObject } from '#mesh/base/json.ts'
import type { CatalogReader, NewObject } from '#mesh/catalog/types.ts'
import { kindsWhere } from '#model/kinds.ts'
import { badRequest } from '../server/api-error.ts'

const magic = 'meshd-cluster-snapshot'
const formatVersion = 2
const maxHeaderBytes = 200
const chunkLength = 256 * 1024

/** The name of the snapshot file in the repository of the cluster's state. */
export const stateFileName = 'cluster.snapshot'

/** Largest snapshot file that is accepted. Secrets and configs can take 86 MB of it as Base64. */
export const maxSnapshotBytes = 160 * 1024 * 1024

const snapshotKinds = kindsWhere(({ snapshot }) => snapshot !== 'omitted')

/** A backup of the catalog. It is saved as JSON, so the field names are part of the file format. */
export interface ClusterSnapshot {
  readonly clusterId: string
  /** The catalog index at which it was taken. */
  readonly index: number
  readonly takenAtMs: number
  readonly objects: readonly NewObject[]
}

const jsonObject = z.custom<JsonObject>(isJsonObject)

const snapshotSchema: z.ZodType<ClusterSnapshot> = z.strictObject({
  clusterId: z.string().min(1),
  index: z.int().nonnegative(),
  takenAtMs: z.number(),
  objects: z.array(
    z.strictObject({
      kind: z.enum(snapshotKinds),
      id: z.string().min(1).max(200),
      claims: z.array(z.string().max(1024)).max(4096),
      body: jsonObject,
    }),
  ),
})

/** Finds the version of meshd in a snapshot whose other content may be unknown to this one. */
const versionedSnapshot = z.object({
  objects: z.tuple(
    [z.object({ body: z.object({ MeshVersion: z.string().max(64) }) })],
    z.unknown(),
  ),
})

/**
 * Copies the objects of `snapshotKinds` from the catalog.
 *
 * @param version - That of this meshd. It is saved in the cluster object.
 */
export function takeSnapshot(
  catalog: CatalogReader,
  metadata: { readonly clusterId: string; readonly takenAtMs: number },
  version?: string,
): ClusterSnapshot {
  const objects = snapshotKinds.flatMap((kind) => {
    const extra = kind === 'cluster' && version !== undefined && { MeshVersion: version }
    return catalog.list(kind).map(({ id, claims, body }) => ({
      kind,
      id,
      claims,
      body: extra ? { ...(body as JsonObject), ...extra } : body,
    }))
  })
  return { ...metadata, index: catalog.index, objects }
}

/**
 * Encodes a header line, `<magic> <format version> <SHA-256 of the payload>`, and a JSON payload.
 * It yields to the event loop between chunks, because configs can make the payload large.
 */
export async function encodeSnapshot({ objects, ...metadata }: ClusterSnapshot): Promise<Buffer[]> {
  const sha256 = createHash('sha256')
  const chunks: Buffer[] = []
  let text = `${JSON.stringify(metadata).slice(0, -1)},"objects":[`
  const flush = (): void => {
    const chunk = Buffer.from(text)
    sha256.update(chunk)
    chunks.push(chunk)
    text = ''
  }
  for (const [at, object] of objects.entries()) {
    text += (at === 0 ? '' : ',') + JSON.stringify(object)
    if (text.length < chunkLength) continue
    flush()
    await setImmediate()
  }
  text += ']}'
  flush()
  return [Buffer.from(`${magic} ${formatVersion} ${sha256.digest('hex')}\n`), ...chunks]
}

/**
 * Verifies and parses a snapshot file.
 *
 * @throws ApiError 400 if the file is damaged, truncated or of another format.
 * @param checkVersion - Gets the version of meshd that took it, before the content is validated.
 */
export function decodeSnapshot(
  file: Buffer,
  checkVersion?: (version: string) => void,
): ClusterSnapshot {
  const end = file.subarray(0, maxHeaderBytes).indexOf('\n')
  const [name, fileVersion, sha256] = file.toString('utf8', 0, Math.max(0, end)).split(' ')
  if (name !== magic) {
    throw badRequest('the file is not a cluster snapshot', `it does not begin with ${magic}`)
  }
  if (fileVersion !== String(formatVersion)) {
    throw badRequest(
      `the snapshot has format version ${fileVersion}`,
      `this meshd reads version ${formatVersion}`,
      'use the version of meshd that took it, or a newer one',
    )
  }

  const payload = file.subarray(end + 1)
  if (digest(payload) !== sha256) {
    throw badRequest(
      'the snapshot is damaged',
      'its content does not match its SHA-256 checksum',
      'use another copy of it; nothing was changed',
    )
  }

  const json: unknown = JSON.parse(payload.toString('utf8'))
  const version = versionedSnapshot.safeParse(json).data?.objects[0].body.MeshVersion
  if (version !== undefined) checkVersion?.(version)
  const decoded = snapshotSchema.safeParse(json)
  if (decoded.success) return decoded.data
  throw badRequest('the snapshot cannot be read', z.prettifyError(decoded.error).slice(0, 500))
}

const digest = (bytes: Uint8Array): string => createHash('sha256').update(bytes).digest('hex')
