// The `release-spec` kind: one service as releases have it. The releases of a stack share an unchanged spec.
import { generateId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import type { CatalogIndex, CatalogReader, Change, StoredObject } from '#mesh/catalog/types.ts'
import { deleteChange, newObject, typedBody } from '../catalog-object.ts'
import type { ServiceDependency } from '../dependencies.ts'
import type { ServiceSpec } from '../docker.ts'
import { imageRefOf } from '../formats/image-reference.ts'
import type { Release } from './release.ts'

/** The catalog kind. Its objects never change. */
export const releaseSpecKind = 'release-spec'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [releaseSpecKind]: {
      readonly Stack: string
      /** The `ReleasedService`. As text it takes a fraction of the memory, and it is rarely read. */
      readonly Json: string
    }
  }
}

/** A service's spec, with what it waits for. */
export interface ReleasedService {
  readonly Spec: ServiceSpec
  readonly Dependencies: readonly ServiceDependency[]
  /** Its image was one of the pushed images when it was stored, so no registry can stand in for that. */
  readonly IsPushed?: true
}

/** The services of one set of a release, by their names. */
export type ServiceSet = ReadonlyMap<string, ReleasedService>

/** The two sets of a release. */
export type SetName = 'Own' | 'Before'

const specsByStack: CatalogIndex = {
  kind: releaseSpecKind,
  keyOf: (object) => typedBody(releaseSpecKind, object).Stack,
}

/** Parses a `release-spec` object. */
export const releasedServiceOf = (object: StoredObject): ReleasedService =>
  JSON.parse(typedBody(releaseSpecKind, object).Json) as ReleasedService

/** Returns the `Json` of a `release-spec` object. */
export function encodeReleased(
  catalog: CatalogReader,
  { Spec, Dependencies }: ReleasedService,
): string {
  const { kind, id } = imageRefOf(Spec.TaskTemplate.ContainerSpec.Image)
  return JSON.stringify({ Spec, Dependencies, ...(catalog.get(kind, id) && { IsPushed: true }) })
}

/** Reads a spec as it was stored, without what a person has changed since. */
export function readReleased(
  catalog: CatalogReader,
  id: string | undefined,
): ReleasedService | undefined {
  const object = catalog.get(releaseSpecKind, id ?? '')
  return object && releasedServiceOf(object)
}

/** Lists the ids of the specs of some releases. */
export const specIdsOf = (releases: readonly Release[]): Set<string> =>
  new Set(
    releases.flatMap(({ Services }) =>
      Services.flatMap((it) => [it.Own ?? [], it.Before ?? []].flat()),
    ),
  )

/** Lists the names of the stacks that have a stored spec. */
export const stacksWithSpecs = (catalog: CatalogReader): readonly string[] =>
  catalog.keys(specsByStack)

/** Builds the changes that delete the specs of a stack which none of `releases` has. */
export function deleteOtherSpecs(
  catalog: CatalogReader,
  stack: string,
  releases: readonly Release[],
): Change[] {
  const used = specIdsOf(releases)
  return catalog
    .lookup(specsByStack, stack)
    .filter(({ id }) => !used.has(id))
    .map(({ id, version }) => deleteChange(releaseSpecKind, id, version))
}

/** Gives the specs of a new release their ids, and collects the objects that are not stored yet. */
export class SpecWriter {
  readonly changes: Change[] = []
  readonly #catalog: CatalogReader
  readonly #stack: string
  readonly #random: Random
  readonly #idsByJson = new Map<string, string>()

  /** @param kept - The stack's releases that stay. Other specs may be deleted at any time. */
  constructor(catalog: CatalogReader, stack: string, kept: readonly Release[], random: Random) {
    this.#catalog = catalog
    this.#stack = stack
    this.#random = random
    for (const id of specIdsOf(kept)) {
      const object = catalog.get(releaseSpecKind, id)
      if (object) this.#idsByJson.set(typedBody(releaseSpecKind, object).Json, id)
    }
  }

  idOf(service: ReleasedService): string {
    return this.#idsByJson.getOrInsertComputed(encodeReleased(this.#catalog, service), (Json) => {
      const id = generateId(this.#random)
      const object = newObject(releaseSpecKind, id, { Stack: this.#stack, Json })
      this.changes.push({ kind: 'create', object })
      return id
    })
  }
}
