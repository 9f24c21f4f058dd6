// Typed access to catalog objects. The catalog stores bodies as opaque JSON; this file maps each kind
// to its type, and holds what the views of all kinds share.
import { assert } from '#mesh/base/assert.ts'
import type { Json } from '#mesh/base/json.ts'
import type { CatalogReader, Change, NewObject, StoredObject } from '#mesh/catalog/types.ts'
import type { Cluster, Network, Node, Service, Task } from './docker.ts'

/**
 * The type of the body for each kind of object. A worker's projection omits some fields. Any other
 * kind adds itself in its own file, with `declare module`. Each kind needs a row in `kinds.ts`.
 */
export interface BodyByKind {
  readonly cluster: Cluster
  /**
   * An empty object that serializes writes. Every creation of a network writes it, so that two
   * networks cannot get the same subnet.
   */
  readonly fence: Record<string, never>
  readonly network: Network
  readonly node: Node
  readonly service: Service
  readonly task: Task
}

/** The name of a kind, such as `service`. */
export type CatalogKind = keyof BodyByKind

/**
 * Returns the body of an object with the type of its kind. The body is not validated here, because
 * that happened before it was stored.
 *
 * @throws InvariantError if the object is of another kind.
 */
export function typedBody<Kind extends CatalogKind>(
  kind: Kind,
  object: Pick<StoredObject, 'kind' | 'body'>,
): BodyByKind[Kind] {
  assert(object.kind === kind, 'the object is of the expected kind')
  return object.body as unknown as BodyByKind[Kind]
}

/** Looks up an object by id, and returns its typed body. */
export function getBody<Kind extends CatalogKind>(
  catalog: CatalogReader,
  kind: Kind,
  id: string,
): BodyByKind[Kind] | undefined {
  const object = catalog.get(kind, id)
  return object && typedBody(kind, object)
}

/** Widens a body for storing. TypeScript does not treat an interface as assignable to `Json`. */
export const toJson = (body: object): Json => body as Json

/** Builds an object to store. `claims` are the names and ports that no other object may hold. */
export const newObject = (
  kind: string,
  id: string,
  body: object,
  claims: readonly string[] = [],
): NewObject => ({ kind, id, claims, body: toJson(body) })

/**
 * Builds the change that creates `object`, or that replaces the stored one of version `ifVersion`.
 * Either is refused if another write came first.
 */
export const putChange = (object: NewObject, ifVersion: number | undefined): Change =>
  ifVersion === undefined ? { kind: 'create', object } : { kind: 'update', object, ifVersion }

/** Builds the change that replaces the body of an object. It applies only to the version that was read. */
export function updateChange(
  { kind, id, claims, version }: Omit<StoredObject, 'body'>,
  body: object,
): Change {
  return { kind: 'update', object: newObject(kind, id, body, claims), ifVersion: version }
}

/** Builds the change that removes an object. With a null `ifVersion`, it applies to any version. */
export function deleteChange(kind: string, id: string, ifVersion: number | null): Change {
  return { kind: 'delete', ref: { kind, id }, ifVersion }
}

/** The claim that makes a name unique within a kind. As in Swarm, case does not matter. */
export const nameClaim = (kind: string, name: string): string =>
  `name/${kind}/${name.toLowerCase()}`

/**
 * Caches `compute` by the identity of its argument, for as long as the argument is alive. Catalog
 * objects and lists are immutable, so a result stays valid, and the orchestrator reads the views of
 * the whole catalog many times a second.
 */
export function memoize<Source extends object, View extends object>(
  compute: (source: Source) => View,
): (source: Source) => View {
  const cache = new WeakMap<Source, View>()
  return (source) => cache.getOrInsertComputed(source, compute)
}
