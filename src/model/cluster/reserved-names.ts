// The `reserved-names` kind: the short names that a stack's latest deploy adds. A deploy submits its services
// one by one. Without these names, an early one would reach another stack's `db` until its own exists.
import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import { memoize, typedBody } from '../catalog-object.ts'
import { deployNumberOf } from '../deploy-mark.ts'
import { servingOf, stackOfService, type ServiceView } from '../service.ts'

/** The catalog kind of a stack's reserved names. The id is the stack's name. */
export const reservedNamesKind = 'reserved-names'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [reservedNamesKind]: ReservedNames
  }
}

/** The names that one deploy adds. */
export interface ReservedNames {
  /** The deploy's number; see `deploy-mark.ts`. */
  readonly Deploy: number
  readonly Networks: readonly { readonly Name: string; readonly Aliases: readonly string[] }[]
}

const byNetwork = memoize((objects: readonly StoredObject[]) => {
  const entries = objects.flatMap((object) => {
    const { Deploy, Networks } = typedBody(reservedNamesKind, object)
    return Networks.map((it) => ({ ...it, Deploy, stack: object.id }))
  })
  return Map.groupBy(entries, ({ Name }) => Name)
})

/**
 * Lists by stack the names that are reserved on a network. They hold while one of its `services` has the spec of
 * that deploy. So they end with a rollback, whose code may rely on the other stack's service.
 */
export function reservedNamesOn(
  catalog: CatalogReader,
  network: string,
  services: readonly ServiceView[],
): Map<string, readonly string[]> {
  const entries = byNetwork(catalog.list(reservedNamesKind)).get(network) ?? []
  if (entries.length === 0) return new Map()

  const deploys = new Set(
    services.map((it) => `${stackOfService(it)} ${deployNumberOf(servingOf(it).body.Spec)}`),
  )
  const current = entries.filter(({ stack, Deploy }) => deploys.has(`${stack} ${Deploy}`))
  return new Map(current.map(({ stack, Aliases }) => [stack, Aliases]))
}
