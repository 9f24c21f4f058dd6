// Finds the guards of stand-alone containers that a service loses when it leaves a Swarm. Traefik
// applies a container's router to any host, but the edge keeps it from the hosts of services.
import type { ContainerGuard } from '../cluster/swarm-import.ts'
import type { LinkedRouter } from '../edge/link/linked-router.ts'
import type { RouterDeclaration } from '../edge/declarations.ts'
import { isGuard } from '../edge/middleware.ts'
import { overlapOf, termsOf } from '../edge/rule-overlap.ts'
import { readTraefikLabels } from '../edge/read/traefik/labels.ts'
import { parseRule } from '../edge/read/traefik/rule.ts'

/** Lists a container's HTTP routers that may restrict access. A middleware from elsewhere may be a guard. */
export function guardsInLabels(labels: Readonly<Record<string, string>>): ContainerGuard[] {
  const { isEnabled, declarations } = readTraefikLabels({ name: 'container', labels, ports: [] })
  if (isEnabled === false) return []

  const harmless = declarations.middlewares
    .filter(({ definition }) => definition.kind === 'steps' && !definition.steps.some(isGuard))
    .flatMap(({ name }) => [name, `${name}@docker`])
  const mayRestrict = ({ middlewares, tlsOptions, backend }: RouterDeclaration): boolean =>
    tlsOptions !== undefined ||
    middlewares.some((name) => !harmless.includes(name)) ||
    (backend === 'noop@internal' && middlewares.length === 0)

  return declarations.routers
    .filter((it) => it.protocol === 'http' && !it.hasDefaultRule && mayRestrict(it))
    .map((it) => ({ Rule: it.rule, Priority: it.priority, EntryPoints: it.entryPoints }))
}

/** Lists the routers of which Traefik may give some requests to a container's guard. */
export function routersBehind(
  { Rule, Priority, EntryPoints }: ContainerGuard,
  routers: readonly LinkedRouter[],
): LinkedRouter[] {
  const rule = parseRule(Rule, { protocol: 'http', syntax: '' })
  if (rule.kind !== 'matcher') return []

  return routers.filter(({ router }) => {
    const { protocol, matcher, priority } = router
    if (protocol !== 'http' || matcher === null || priority > Priority) return false
    const { entryPoints } = router.declared ?? router
    const isOnAll = entryPoints.length === 0 || EntryPoints.length === 0
    if (!isOnAll && !entryPoints.some((name) => EntryPoints.includes(name))) return false
    return termsOf(matcher).some((term) => overlapOf(rule.matcher, term) !== 'none')
  })
}
