import { assert } from '#mesh/base/assert.ts'
import type {
  CatalogReader,
  Change,
  NewObject,
  ObjectRef,
  StoredObject,
} from '#mesh/catalog/types.ts'
import { putChange, type BodyByKind, type CatalogKind } from '#model/catalog-object.ts'
import { listOf } from '#model/formats/words.ts'
import type { Service } from '#model/docker.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { similarServicesHint } from '#model/formats/did-you-mean.ts'
import { serviceByName, servicesNamed, servicesOf, stackOfService } from '#model/service.ts'
import { visibleTo } from './releaser-scope.ts'
import { ambiguous, ApiError, missing, notFound } from './api-error.ts'
import type { RequestContext } from './request-context.ts'

/** A catalog object with a typed body. */
export type Stored<Body> = Omit<StoredObject, 'body'> & { readonly body: Body }

/**
 * Gives a catalog object the body type of its kind.
 *
 * @throws InvariantError if the object is of another kind.
 */
export function asStored<Kind extends CatalogKind>(
  kind: Kind,
  object: StoredObject,
): Stored<BodyByKind[Kind]> {
  assert(object.kind === kind, 'the object is of the expected kind')
  return object as Stored<BodyByKind[Kind]>
}

/** Returns all objects of `kind`, with typed bodies. */
export function listObjects<Kind extends CatalogKind>(
  catalog: CatalogReader,
  kind: Kind,
): readonly Stored<BodyByKind[Kind]>[] {
  return catalog.list(kind) as readonly Stored<BodyByKind[Kind]>[]
}

/** Whether the caller may read an object. A lookup treats a hidden object as missing. */
export type Visibility = (object: ObjectRef) => boolean

/**
 * Resolves a reference in Docker's order: full id, then name, then id prefix.
 *
 * @throws ApiError 404 if nothing matches, or 400 if several objects do.
 */
export function findObject<Kind extends CatalogKind>(
  catalog: CatalogReader,
  kind: Kind,
  reference: string,
  nameOf: (object: Stored<BodyByKind[Kind]>) => string,
  isVisible: Visibility = () => true,
): Stored<BodyByKind[Kind]> {
  const exact = catalog.get(kind, reference)
  if (exact !== undefined && isVisible(exact)) return asStored(kind, exact)
  const objects = listObjects(catalog, kind).filter(isVisible)
  const named = objects.filter((object) => nameOf(object) === reference)
  const matches =
    named.length > 0 ? named : objects.filter((object) => object.id.startsWith(reference))
  const [first] = matches
  if (reference === '' || first === undefined) throw notFound(kind, reference)
  if (matches.length === 1) return first

  // After a machine was installed anew, only the state tells its two nodes apart.
  const choices = matches.map(({ id }) => {
    const node = kind === 'node' ? nodeById(catalog, id) : undefined
    return node === undefined ? id : `${id} (${node.state})`
  })
  throw ambiguous(kind, reference, matches.length, listOf(choices))
}

/** Returns the change that creates `object`, or that replaces the version which `catalog` has. */
export const createOrUpdate = (catalog: CatalogReader, object: NewObject): Change =>
  putChange(object, catalog.get(object.kind, object.id)?.version)

/**
 * Resolves a service's name, id or id prefix.
 *
 * @throws ApiError 404 if no service matches, or 400 if several do.
 */
export function findService(
  view: ClusterView,
  reference: string,
  isVisible: Visibility = () => true,
): Stored<Service> {
  const named = serviceByName(view.catalog, reference)
  // The claim spares the search, unless the name is also the id of a service.
  const isName = named?.name === reference && view.catalog.get('service', reference) === undefined
  return findObject(
    view.catalog,
    'service',
    isName && isVisible({ kind: 'service', id: named.id }) ? named.id : reference,
    ({ body }) => body.Spec.Name,
    isVisible,
  )
}

/**
 * Resolves the service in the path of a request, among the services that its caller may read.
 *
 * @throws As `findService`.
 */
export const findRequestedService = (view: ClusterView, request: RequestContext): Stored<Service> =>
  findService(view, request.reference, visibleTo(view.catalog, request.caller))

/** Returns a hint that names the services or stacks which an unknown name may mean, or null if none is similar. */
export function suggestServices({ catalog }: ClusterView, reference: string): string | null {
  const names = servicesOf(catalog).flatMap((it) => [it.name, stackOfService(it) ?? it.name])
  return similarServicesHint(
    reference,
    [...new Set(names)].filter((name) => name !== reference),
  )
}

/**
 * Resolves a service as `findService` does, or a stack, to the ids of its services.
 *
 * @throws ApiError 404 with similar names if nothing matches, or 400 for an ambiguous prefix of an id.
 */
export function findServiceIds(view: ClusterView, reference: string): ReadonlySet<string> {
  const named = servicesNamed(view.catalog, reference)
  if (named.length > 0) return new Set(named.map(({ id }) => id))
  try {
    return new Set([findService(view, reference).id])
  } catch (error) {
    if (!(error instanceof ApiError) || error.body.status !== 404) throw error
    const hint = suggestServices(view, reference) ?? 'see `meshctl service ls`'
    throw missing(`stack or service ${reference} not found`, undefined, hint)
  }
}

/** Returns the 404 for an unknown node with the names of the nodes, where Docker's wording is not needed. */
export function nodeNotFound(catalog: CatalogReader, reference: string): ApiError {
  const names = listOf(nodesOf(catalog).map(({ name }) => name))
  return missing(
    `node ${reference} not found`,
    undefined,
    `name a node of \`meshctl node ls\`: ${names}`,
  )
}
