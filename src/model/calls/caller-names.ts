// Keeps a grant with its owner, although a service and a stack can have the same name.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { allowLabel, type CallerName } from '../labels/allow-label.ts'
import { readLabel } from '../labels/service-labels.ts'
import { networksOf } from '../network.ts'
import {
  serviceByName,
  servicesOf,
  servingOf,
  stackOfService,
  type ServiceView,
} from '../service.ts'
import { callersOfNetwork, grantOf } from './call-policy.ts'

/** Returns the services that a name can mean: the service with that full name, and those of that stack. */
export type NameOwners = (name: string) => readonly ServiceView[]

/** Builds the `NameOwners` of a catalog. It reads all services once, at its first use. */
export function nameOwnersOf(catalog: CatalogReader): NameOwners {
  let byStack: Map<string | undefined, ServiceView[]> | undefined
  return (name) => {
    byStack ??= Map.groupBy(servicesOf(catalog), stackOfService)
    return (byStack.get(name) ?? []).concat(serviceByName(catalog, name) ?? [])
  }
}

const isStack = (catalog: CatalogReader, name: string): boolean =>
  servicesOf(catalog).some((service) => stackOfService(service) === name)

/** Adds its kind to an item of `--allow`: the kind that the name had in the `earlier` list, else that of its owner. */
export function withKind(
  catalog: CatalogReader,
  caller: CallerName,
  earlier: readonly CallerName[],
): CallerName {
  const kind = caller.kind ?? earlier.find(({ name }) => name === caller.name)?.kind
  if (kind !== undefined) return { ...caller, kind }
  if (caller.name === '*') return caller
  if (serviceByName(catalog, caller.name)) return { ...caller, kind: 'service' }
  return isStack(catalog, caller.name) ? { ...caller, kind: 'stack' } : caller
}

/** Names the lists in which a new service with this name would take the place of an existing stack. */
export function findGrantsTakenBy(catalog: CatalogReader, name: string): string[] {
  if (!isStack(catalog, name)) return []
  const isTaken = (callers: readonly CallerName[], ownStack?: string): boolean =>
    name !== ownStack &&
    callers.some((it) => it.kind === undefined && grantOf(catalog, it, ownStack)?.stack === name)

  const services = servicesOf(catalog).filter((service) =>
    [service, servingOf(service)].some(({ labels }) =>
      isTaken(readLabel(labels, allowLabel) ?? [], stackOfService(service)),
    ),
  )
  const networks = networksOf(catalog).filter(({ body }) =>
    isTaken(callersOfNetwork(body.Isolation)),
  )
  return [
    ...services.map((it) => `${allowLabel} of ${it.name}`),
    ...networks.map((it) => `--allow of network ${it.name}`),
  ]
}
