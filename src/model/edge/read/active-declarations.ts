// Collects the declarations that are in effect: those of the dynamic file, and of the exposed services.
import { memoize } from '../../catalog-object.ts'
import {
  fileOwner,
  type BackendDeclaration,
  type Declarations,
  type EdgeService,
  type FileDeclarations,
  type MiddlewareDeclaration,
  type RouterDeclaration,
} from '../declarations.ts'
import type { EdgeSettings } from '../settings.ts'
import { withDefaults } from './router-defaults.ts'
import { parseConstraints } from './traefik/constraints.ts'
import { readTraefikLabels } from './traefik/labels.ts'

/** A declaration with the service, container or file that has it. */
export interface Declared<Declaration> {
  readonly service: EdgeService
  readonly declaration: Declaration
}

/** All that the edge is compiled from. Each list begins with the file, and follows the order of the services. */
export interface ActiveDeclarations {
  readonly routers: Declared<RouterDeclaration>[]
  readonly backends: Declared<BackendDeclaration>[]
  /** The middlewares of labels. Those of the dynamic file have a namespace of their own. */
  readonly middlewares: Declared<MiddlewareDeclaration>[]
  /** By service id: the problems that concern no single router. */
  readonly problems: Map<string, string[]>
}

/**
 * Returns the routers and middlewares that an imported Traefik had in its own labels. They count as
 * part of the dynamic file, but keep their names.
 */
export const importedDeclarationsOf: (settings: EdgeSettings) => Declarations = memoize(
  ({ TraefikLabels: labels = {} }: EdgeSettings) =>
    readTraefikLabels({ name: 'traefik', labels, ports: [] }).declarations,
)

/** Collects the declarations that are in effect, and applies the edge's defaults to the routers. */
export function collectDeclarations(
  settings: EdgeSettings,
  file: FileDeclarations,
  services: readonly EdgeService[],
): ActiveDeclarations {
  const all: ActiveDeclarations = {
    routers: [],
    backends: [],
    middlewares: [],
    problems: new Map(),
  }
  const collect = (service: EdgeService, from: Declarations): void => {
    for (const router of from.routers) {
      for (const declaration of withDefaults(router, settings, from.ruleFields)) {
        all.routers.push({ service, declaration })
      }
    }
    for (const declaration of from.backends) all.backends.push({ service, declaration })
    for (const declaration of from.middlewares) all.middlewares.push({ service, declaration })
    for (const problem of from.problems) all.problems.getOrInsert(service.id, []).push(problem)
  }

  collect(fileOwner, { ...file, middlewares: [], problems: [] })
  collect(fileOwner, { ...importedDeclarationsOf(settings), backends: [], problems: [] })

  for (const service of services) {
    const ignored = explainIgnoredLabels(service, settings)
    if (ignored !== null) all.problems.set(service.id, [ignored])
    collect(service, service.mesh)
    if (isExposed(service, settings)) collect(service, service.traefik)
  }
  return all
}

/** Returns why a service's `traefik.*` labels have no effect, or null if there is nothing to report. */
function explainIgnoredLabels(service: EdgeService, settings: EdgeSettings): string | null {
  const ignored = 'its traefik.* labels have no effect'
  if (service.hasTraefikLabels && !meetsConstraints(service, settings)) {
    return `${ignored}, because it does not meet the edge's --services-opt constraints=${settings.ServiceConstraints}`
  }
  return lacksEnableLabel(service, settings) ? `${ignored} without traefik.enable=true` : null
}

/** The parts of a service that decide whether it is exposed. */
type Exposure = Pick<
  EdgeService,
  'isEnabled' | 'hasTraefikLabels' | 'mesh' | 'traefik' | 'container'
>

/**
 * Whether the `traefik.*` labels of a service are in effect. A service that has only `mesh.route` does
 * not get Traefik's default router.
 */
export function isExposed(service: Exposure, settings: EdgeSettings): boolean {
  const wantsTraefik = service.hasTraefikLabels || service.mesh.routers.length === 0
  const isEnabled = service.isEnabled ?? (settings.ExposedByDefault && wantsTraefik)
  return isEnabled && meetsConstraints(service, settings)
}

const constraintsOf = memoize(({ ServiceConstraints = '' }: EdgeSettings) => ({
  meets: parseConstraints(ServiceConstraints),
}))

/**
 * Whether a service meets the edge's `--services-opt constraints`. A container always does, because its
 * node has applied its own constraints.
 */
function meetsConstraints({ container, traefik }: Exposure, settings: EdgeSettings): boolean {
  if (!settings.ServiceConstraints || container !== undefined) return true
  const { meets } = constraintsOf(settings)
  return typeof meets !== 'string' && meets(traefik.ruleFields?.Labels ?? {})
}

/**
 * Whether a service's Traefik labels have no effect, and it has no `traefik.enable`. Traefik
 * exposes services by default, so a stack that worked there may not have the label.
 */
const lacksEnableLabel = (service: EdgeService, settings: EdgeSettings): boolean =>
  service.isEnabled === null && service.hasTraefikLabels && !isExposed(service, settings)
