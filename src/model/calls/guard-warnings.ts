// Warnings for guards that do less, or something else, than their author may expect.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { closestMatch } from '../formats/did-you-mean.ts'
import { allowLabel, type CallerName } from '../labels/allow-label.ts'
import { readLabel } from '../labels/service-labels.ts'
import { serviceById, servicesOf, stackOfService, type ServiceView } from '../service.ts'
import { grantOf } from './call-policy.ts'
import { nameOwnersOf, type NameOwners } from './caller-names.ts'

/** The most unknown names that get a warning, because each is compared with all services. */
const maxUnknownNames = 8

/** Returns a warning for each name that is neither a service nor a stack. */
export function unknownCallerWarnings(
  catalog: CatalogReader,
  names: readonly CallerName[],
  ownStack?: string,
): string[] {
  const others = names.filter(
    (it) => it.name !== '*' && grantOf(catalog, it, ownStack)?.serviceId === undefined,
  )
  if (others.length === 0) return []

  const services = servicesOf(catalog)
  const stacks = new Set([ownStack, ...services.map(stackOfService)].flatMap((it) => it ?? []))
  const known = [...stacks, ...services.map(({ name }) => name)]
  const unknown = others.filter(({ name, kind }) => kind === 'service' || !stacks.has(name))
  const kinds = new Map(unknown.map(({ name, kind }) => [name, kind ?? 'service or stack']))
  return [...kinds].slice(0, maxUnknownNames).map(([name, kind]) => {
    const nearest = known.length === 0 ? '' : `; the nearest name is ${closestMatch(name, known)}`
    return `the allowed caller ${name} is no ${kind} yet${nearest}`
  })
}

/** Finds the names in a service's label that mean one service, and would admit another neighbour after its removal. */
export function findAmbiguousCallers(
  catalog: CatalogReader,
  service: ServiceView,
  ownersOf: NameOwners,
): { what: string; hint: string }[] {
  const isNeighbour = ({ name, template }: ServiceView): boolean =>
    name !== service.name &&
    template.overlayIds.some((id) => service.template.overlayIds.includes(id))

  return (readLabel(service.labels, allowLabel) ?? []).flatMap((caller) => {
    const { serviceId = '' } = grantOf(catalog, caller, stackOfService(service)) ?? {}
    const meant = serviceById(catalog, serviceId)
    if (caller.kind !== undefined || meant === undefined) return []
    const other = ownersOf(caller.name).find((it) => it.id !== meant.id && isNeighbour(it))
    if (other === undefined) return []

    const kind = other.name === caller.name ? 'service' : 'stack'
    return {
      what: `${caller.name} in ${allowLabel} of ${service.name} admits only ${meant.name}, but would admit the ${kind} ${caller.name} if ${meant.name} were removed`,
      hint: `write service/${meant.name} or ${kind}/${caller.name}`,
    }
  })
}

/** Returns the warnings about the ways past the guard of a service. */
export function bypassWarnings({ name, ports, template }: ServiceView): string[] {
  const targets = [...new Set(ports.map(({ targetPort }) => targetPort))]
  const others = template.networks
    .map(({ Target }) => Target)
    .filter((it) => !template.overlayIds.includes(it))
  return [
    ...(targets.length > 0
      ? [`${name} publishes its port ${targets.join(', ')}, which stays open to every container`]
      : []),
    ...others.map((network) => `${name} stays open on ${network}, which is no overlay network`),
  ]
}

/** Returns the warnings about the label `mesh.allow` of a service. */
export function allowLabelWarnings(catalog: CatalogReader, service: ServiceView): string[] {
  const names = readLabel(service.labels, allowLabel)
  if (names === null || service.labels[allowLabel] === '*') return []
  return [
    ...unknownCallerWarnings(catalog, names, stackOfService(service)),
    ...findAmbiguousCallers(catalog, service, nameOwnersOf(catalog)).map(
      ({ what, hint }) => `${what}; ${hint}`,
    ),
    ...bypassWarnings(service),
  ]
}
