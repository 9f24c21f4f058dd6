import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import { badRequest, notFound } from './api-error.ts'

/** A catalog object whose body has been cast to the type of its kind. */
export type Stored<Body> = Omit<StoredObject, 'body'> & { readonly body: Body }

/** Casts the body of a catalog object. The caller must know the object's kind. */
export function asStored<Body>(object: StoredObject): Stored<Body> {
  return object as Stored<Body>
}

/** Returns all objects of `kind`, with typed bodies. */
export function listObjects<Body>(catalog: CatalogReader, kind: string): readonly Stored<Body>[] {
  return catalog.list(kind) as readonly Stored<Body>[]
}

/**
 * Resolves a reference in Docker's order: full id, then name, then id prefix.
 *
 * @throws ApiError 404 if nothing matches, or 400 if several objects do.
 */
export function findObject<Body>(
  catalog: CatalogReader,
  kind: string,
  reference: string,
  nameOf: (object: Stored<Body>) => string,
): Stored<Body> {
  const exact = catalog.get(kind, reference)
  if (exact !== undefined) return asStored(exact)
  const objects = listObjects<Body>(catalog, kind)
  const named = objects.filter((object) => nameOf(object) === reference)
  const matches =
    named.length > 0 ? named : objects.filter((object) => object.id.startsWith(reference))
  const [first] = matches
  if (reference === '' || first === undefined) throw notFound(kind, reference)
  if (matches.length === 1) return first
  throw badRequest(
    `${kind} ${reference} is ambiguous`,
    `${matches.length} objects match it`,
    'use the full ID',
  )
}
