// Warnings for guards that do less, or something else, than their author may expect.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { nearMatch } from '../formats/did-you-mean.ts'
import { callersLabel, type CallerName } from '../labels/callers-label.ts'
import { readLabel } from '../labels/service-labels.ts'
import type { ApiWarning, CodedWarning } from '../warnings.ts'
import { servicesOf, stackOfService, type ServiceView } from '../service.ts'
import { callerNameOf, grantOf } from './call-policy.ts'

/** The most unknown names that get a warning, because each is compared with all services. */
const maxUnknownNames = 8

/** Returns a warning for each name that admits nobody yet. */
export function unknownCallerWarnings(
  catalog: CatalogReader,
  names: readonly CallerName[],
  ownStack?: string,
): CodedWarning[] {
  const others = names.filter(
    (it) => it.name !== '*' && grantOf(catalog, it, ownStack)?.serviceId === undefined,
  )
  if (others.length === 0) return []

  const services = servicesOf(catalog)
  const stacks = new Set([ownStack, ...services.map(stackOfService)].flatMap((it) => it ?? []))
  const unknown = others.filter(({ name, kind }) => kind !== 'stack' || !stacks.has(name))

  const spellings = spellingsOf(services, stacks, ownStack)
  const bareMeaning = ownStack === undefined ? 'service' : `service of stack ${ownStack}`
  const warnings = unknown.slice(0, maxUnknownNames).map(({ name, kind }) => {
    const nearest = nearMatch(name, [...spellings.keys()])
    const hint = nearest === null ? '' : `; did you mean ${spellings.get(nearest)}?`
    const Text = `the allowed caller ${name} is no ${kind ?? bareMeaning} yet${hint}`
    return [
      Text,
      { Code: 'unknown-caller', Caller: kind ? `${kind}/${name}` : name, Text },
    ] as const
  })
  return [...new Map(warnings).values()]
}

/** Maps what a person may call each stack and service to its spelling in a list of `ownStack`. */
function spellingsOf(
  services: readonly ServiceView[],
  stacks: ReadonlySet<string>,
  ownStack?: string,
): Map<string, string> {
  const ofStacks = [...stacks].map((stack) => [stack, `stack/${stack}`] as const)
  const ofServices = services.map((it) => [it.name, callerNameOf(it, ownStack)] as const)
  // The short names come last, so that a sibling wins over a stranger of the same name.
  const shortNames = ofServices.map(([, name]) => name).filter((name) => !name.includes('/'))
  return new Map([...ofStacks, ...ofServices, ...shortNames.map((name) => [name, name] as const)])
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

/** Returns the warnings about the label `mesh.callers` of a service. */
export function callersLabelWarnings(catalog: CatalogReader, service: ServiceView): ApiWarning[] {
  const names = readLabel(service.labels, callersLabel)
  if (names === null || service.labels[callersLabel] === '*') return []
  return [
    ...unknownCallerWarnings(catalog, names, stackOfService(service)),
    ...bypassWarnings(service),
  ]
}
