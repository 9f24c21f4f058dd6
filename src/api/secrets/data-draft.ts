// Validates the spec of a secret or config, and builds the changes that store it. A transaction holds the
// data of at most one version, so it fits into a Raft entry.
import * as z from 'zod'
import { generateId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { nameClaim, toJson } from '#model/catalog-object.ts'
import {
  dataBytesOf,
  dataKinds,
  dataNameKind,
  maxDataBytes,
  maxTotalDataBytes,
  touchName,
  validateDataName,
  versionsByName,
  versionsOf,
  type DataKind,
  type DataObject,
  type DataSpec,
  type DataView,
} from '#model/secrets/data-object.ts'
import { badRequest, invalid, tooLarge } from '../server/api-error.ts'
import { decodeLeniently, unsupported, type Accepted } from '../server/decode.ts'
import { ignored } from '../server/go-input.ts'
import { dataNameError } from '../server/swarm-errors.ts'

/**
 * Limit on the total size of the labels of a secret or config. With the largest data, a version
 * still fits into one Raft entry.
 */
const maxLabelBytes = 256 * 1024

/**
 * Validates Base64 text. Like Go's decoder, it skips line breaks. The result is canonical, so it
 * can be compared.
 */
const base64 = z.string().transform((text, context) => {
  const compact = text.replace(/[\r\n]/g, '')
  const canonical = Buffer.from(compact, 'base64').toString('base64')
  if (canonical !== compact) context.addIssue({ code: 'custom', message: 'must be Base64' })
  return canonical
})

const labels = z
  .record(z.string(), z.string())
  .refine(
    (value) => Buffer.byteLength(JSON.stringify(value)) <= maxLabelBytes,
    `must be at most ${maxLabelBytes / 1024} KB in total`,
  )

const dataSpecSchema = z.strictObject({
  Name: z.string().exactOptional(),
  Labels: labels.exactOptional(),
  Data: base64.exactOptional(),
  Templating: z
    .strictObject({
      Name: z.string().max(256).exactOptional(),
      Options: ignored('templates have no options').exactOptional(),
    })
    .exactOptional(),
  // A driver is an engine plugin that fetches the data from an external store.
  Driver: unsupported.exactOptional(),
})

/**
 * Validates the form of a submitted spec.
 *
 * @throws ApiError 400 if it is malformed, or 501 if it names a secret driver.
 */
export function decodeDataSpec(kind: DataKind, input: unknown): Accepted<DataSpec> {
  const { value, warnings } = decodeLeniently(dataSpecSchema, input, `${kind} spec`)
  const { Name = '', Labels = {}, Data, Templating } = value
  const spec = {
    Name,
    Labels,
    ...(Data && { Data }),
    ...(Templating && { Templating: Templating.Name ? { Name: Templating.Name } : {} }),
  }
  return { value: spec, warnings }
}

/**
 * A version of a secret or config that has not been written yet, with the changes that would store
 * it.
 */
export interface DataDraft {
  readonly id: string
  readonly revision: number
  readonly changes: readonly Change[]
}

interface DataDraftContext {
  readonly kind: DataKind
  readonly catalog: CatalogReader
  readonly random: Random
  /** The version that the new one follows. Undefined for a new name. */
  readonly current?: DataView | undefined
  /** A next version is not current yet; see `DataObject.IsStaged`. */
  readonly isStaged?: boolean
}

/**
 * Builds the first or the next version of a secret or config. The claim on its number rejects the
 * second of two concurrent rotations.
 *
 * @throws ApiError 400 for an invalid name or size, or 413 if the cluster holds too much data.
 */
export function draftVersion(spec: DataSpec, context: DataDraftContext): DataDraft {
  const { kind, catalog, random, current } = context
  const problem = validateDataName(spec.Name)
  if (problem !== null) throw badRequest(problem).asInSwarm(dataNameError(spec.Name))
  checkSize(kind, spec, catalog)
  const id = generateId(random)
  const body: DataObject =
    current === undefined
      ? { Spec: spec, NameID: id, Revision: 1 }
      : nextVersion(current, spec, context)
  const claims = [`version/${body.NameID}/${body.Revision}`]
  const name = { kind: dataNameKind, id, claims: [nameClaim(kind, spec.Name)], body: {} }
  const changes: Change[] = [
    current === undefined ? { kind: 'create', object: name } : touchName(current),
    { kind: 'create', object: { kind, id, claims, body: toJson(body) } },
  ]
  return { id, revision: body.Revision, changes }
}

function nextVersion(
  current: DataView,
  spec: DataSpec,
  { catalog, isStaged }: DataDraftContext,
): DataObject {
  const revisions = versionsOf(catalog, current).map(({ body }) => body.Revision)
  return {
    Spec: { ...spec, Name: current.name },
    NameID: current.body.NameID,
    Revision: Math.max(...revisions) + 1,
    ...(isStaged && { IsStaged: true }),
  }
}

/** Builds the change that replaces the labels of a version. */
export function relabel(version: DataView, { Labels = {} }: DataSpec, ifVersion: number): Change {
  const { kind, id, claims } = version.object
  const body = toJson({ ...version.body, Spec: { ...version.body.Spec, Labels } })
  return { kind: 'update', object: { kind, id, claims, body }, ifVersion }
}

function checkSize(kind: DataKind, spec: DataSpec, catalog: CatalogReader): void {
  const bytes = dataBytesOf(spec)
  if (bytes === 0 || bytes > maxDataBytes[kind]) {
    throw invalid(
      `${kind} data must be larger than 0 and less than ${maxDataBytes[kind] + 1} bytes`,
      undefined,
      bytes === 0 ? undefined : 'put large data in the image or in a volume',
    )
  }
  const stored = dataKinds.flatMap((each) => [...versionsByName(catalog, each).values()].flat())
  if (stored.reduce((sum, { body }) => sum + dataBytesOf(body.Spec), bytes) <= maxTotalDataBytes) {
    return
  }
  throw tooLarge(
    `the secrets and configs of a cluster are limited to ${maxTotalDataBytes >> 20} MB in total`,
    'remove unused ones, or put large data in the image or in a volume',
  )
}
