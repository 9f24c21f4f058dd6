// The kinds `secret` and `config`. Both are data objects: named, immutable data that tasks receive as files.
// A catalog object is one version; the versions of a name share one `data-name` object. A write that depends
// on a name rewrites that object, so the write cannot overlap with the name's removal.
import type { CatalogReader, Change, StoredObject } from '#mesh/catalog/types.ts'
import { memoize, nameClaim, typedBody } from '../catalog-object.ts'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly secret: DataObject
    readonly config: DataObject
    readonly [dataNameKind]: Record<string, never>
  }
}

/** The catalog kinds of data objects. */
export const dataKinds = ['secret', 'config'] as const

export type DataKind = (typeof dataKinds)[number]

/** Docker's `SecretSpec` and `ConfigSpec`. */
export interface DataSpec {
  readonly Name: string
  readonly Labels?: Readonly<Record<string, string>>
  /** The content, in Base64. The API never returns the content of a secret. */
  readonly Data?: string
  /** With the name `golang`, the data is a template that is expanded for each task. */
  readonly Templating?: { readonly Name?: string }
}

/** Body of a catalog object of kind `secret` or `config`. A worker receives only part of `Spec`. */
export interface DataObject {
  readonly Spec: DataSpec
  /** The id of the `data-name` object. */
  readonly NameID: string
  /** The version number: 1 at creation, and one more with each rotation. */
  readonly Revision: number
  /** A deploy has brought it, and it becomes current only once that release has succeeded. */
  readonly IsStaged?: true
}

/** One version of a secret or config. */
export interface DataView {
  readonly kind: DataKind
  readonly id: string
  readonly name: string
  readonly body: DataObject
  readonly object: StoredObject
}

/** Whether the data is a template. As in Swarm, an unknown template driver is ignored. */
export const isTemplate = (spec: DataSpec): boolean => spec.Templating?.Name === 'golang'

/**
 * The label of a secret that holds the packed copy of a project's file or folder, such as `./site`. A
 * task gets it unpacked.
 */
export const shippedPathLabel = 'meshd.stack.copy-of'

/** The largest data that Swarm accepts, in bytes. */
export const maxDataBytes: Readonly<Record<DataKind, number>> = {
  secret: 500 * 1024 - 1,
  config: 1000 * 1024 - 1,
}

/**
 * Limit on the data of all secrets and configs together. Every manager holds all data in memory and
 * writes it to each Raft snapshot.
 */
export const maxTotalDataBytes: number = 64 * 1024 * 1024

/** Returns the size of a version's content. */
export const dataBytesOf = ({ Data = '' }: DataSpec): number => Buffer.byteLength(Data, 'base64')

/**
 * The kind of the small object that holds the claim on a name, so that a rotation need not rewrite
 * the previous version. Its body is empty.
 */
export const dataNameKind = 'data-name'

/**
 * Returns the cached view of one version of a secret or config.
 *
 * @throws InvariantError if the object is neither a secret nor a config.
 */
export const dataView: (object: StoredObject) => DataView = memoize((object) => {
  const kind = object.kind === 'secret' ? 'secret' : 'config'
  const body = typedBody(kind, object)
  return { kind, id: object.id, name: body.Spec.Name, body, object }
})

/** Looks up a version, current or not, by its full id. */
export function dataById(catalog: CatalogReader, kind: DataKind, id: string): DataView | undefined {
  const object = catalog.get(kind, id)
  return object && dataView(object)
}

const stagedLast = ({ body }: DataView): number => (body.IsStaged ? 1 : 0)

const groupVersions = memoize((objects: readonly StoredObject[]) => {
  const sorted = objects
    .map(dataView)
    .sort((a, b) => stagedLast(a) - stagedLast(b) || b.body.Revision - a.body.Revision)
  return Map.groupBy(sorted, ({ body }) => body.NameID)
})

/** Returns the stored versions of each name by `NameID`. The first one of a list is current. */
export const versionsByName = (
  catalog: CatalogReader,
  kind: DataKind,
): ReadonlyMap<string, readonly DataView[]> => groupVersions(catalog.list(kind))

/** Returns all stored versions of the name that `version` has, the current one first. */
export const versionsOf = (catalog: CatalogReader, version: DataView): readonly DataView[] =>
  versionsByName(catalog, version.kind).get(version.body.NameID) ?? []

/** Lists the current version of every name. */
export const currentData = (catalog: CatalogReader, kind: DataKind): DataView[] =>
  [...versionsByName(catalog, kind).values()].flatMap((versions) => versions.slice(0, 1))

/** Looks up the current version of a name, ignoring case. */
export function dataByName(
  catalog: CatalogReader,
  kind: DataKind,
  name: string,
): DataView | undefined {
  const holder = catalog.holder(nameClaim(kind, name))
  return holder && versionsByName(catalog, kind).get(holder.id)?.[0]
}

/**
 * Builds a change that rewrites the `data-name` object of a version as it is. A transaction with
 * this change fails if the name was removed, and makes a concurrent removal fail its version check.
 */
export function touchName({ kind, name, body }: DataView, ifVersion: number | null = null): Change {
  const object = { kind: dataNameKind, id: body.NameID, claims: [nameClaim(kind, name)], body: {} }
  return { kind: 'update', object, ifVersion }
}

const namePattern = /^[a-zA-Z0-9](?:[-\w.]{0,62}[a-zA-Z0-9])?$/

/** @returns An error message, or null if Swarm accepts `name` for a secret or config. */
export function validateDataName(name: string): string | null {
  if (name === '') return 'a name is required'
  if (namePattern.test(name)) return null
  return `invalid name ${JSON.stringify(name.slice(0, 100))}: only 64 [a-zA-Z0-9-_.] characters are allowed, and the first and last must be [a-zA-Z0-9]`
}
