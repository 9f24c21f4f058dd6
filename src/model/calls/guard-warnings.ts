// Warnings for guards that do less, or something else, than their author may expect.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { closestMatch } from '../formats/did-you-mean.ts'
import { allowLabel, type CallerName } from '../labels/allow-label.ts'
import { readLabel } from '../labels/service-labels.ts'
import { servicesOf, stackOfService, type ServiceView } from '../service.ts'
import { grantOf } from './call-guard.ts'

/** The most unknown names that get a warning, because each is compared with all services. */
const maxUnknownNames = 8

/** Returns a warning for each name that is neither a service nor a stack. */
export function unknownCallerWarnings(
  catalog: CatalogReader,
  names: readonly CallerName[],
  ownStack?: string,
): string[] {
  const asStacks = new Set(names.flatMap((name) => grantOf(catalog, name, ownStack).stack ?? []))
  if (asStacks.size === 0) return []

  const services = servicesOf(catalog)
  const stacks = new Set([ownStack, ...services.map(stackOfService)].flatMap((it) => it ?? []))
  const known = [...stacks, ...services.map(({ name }) => name)]
  return [...asStacks.difference(stacks)].slice(0, maxUnknownNames).map((name) => {
    const nearest = known.length === 0 ? '' : `; the nearest name is ${closestMatch(name, known)}`
    return `the allowed caller ${name} is no service or stack yet${nearest}`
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
    ...bypassWarnings(service),
  ]
}
