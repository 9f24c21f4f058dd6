// The values of `mesh.callers` and `--allow` that would admit given calls.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { callersLabel, formatCallerName, type CallerName } from '../labels/callers-label.ts'
import { readLabel } from '../labels/service-labels.ts'
import { servingOf, stackOfService, type ServiceView } from '../service.ts'
import { mayCall } from './call-grant.ts'
import { callerNameOf, grantOf } from './call-policy.ts'
import { sourceOfCall, workingCalls, type ClusterCall } from './cluster-calls.ts'

/** What a hint says in place of a label, if the caller is a stand-alone container. */
export const containerAdvice =
  'run the container as a service, because only *:PORT in mesh.callers admits it, and that admits every container'

/** A service that calls more ports than this is named without a port. */
const maxPortsOfCaller = 4

/** Names the callers of `calls`, each with its ports unless it belongs to `ownStack`. */
export function namesAdmitting(calls: readonly ClusterCall[], ownStack?: string): string[] {
  // Only `*` admits a stand-alone container.
  const byName = Map.groupBy(calls, ({ caller }) => (caller ? callerNameOf(caller, ownStack) : '*'))
  return [...byName]
    .flatMap(([name, own]) => {
      const ports = [...new Set(own.map(({ port }) => port))]
      const isSibling =
        ownStack !== undefined && own.every((call) => sourceOfCall(call).stack === ownStack)
      const hasManyPorts = name !== '*' && ports.length > maxPortsOfCaller
      return isSibling || hasManyPorts ? name : ports.map((port) => `${name}:${port}`)
    })
    .sort()
}

/** Returns the whole label with which a service admits the names in `kept`, and its callers among `calls`. */
export function suggestLabel(
  catalog: CatalogReader,
  service: ServiceView,
  calls: readonly ClusterCall[],
  kept: readonly CallerName[] = [],
): string {
  const stack = stackOfService(service)
  const guard = [
    { serviceId: service.id },
    ...kept.flatMap((name) => grantOf(catalog, name, stack) ?? []),
  ]
  const others = calls.filter(
    (call) => call.callee.id === service.id && !mayCall(guard, sourceOfCall(call), call.port),
  )
  const names = [...kept.map(formatCallerName), ...namesAdmitting(others, stack)]
  return `${callersLabel}=${names.join() || 'none'}`
}

/**
 * Returns the label with which a service admits the calls in `added` too. It keeps its present names or its stack,
 * and its working calls among `seen`, because a label holds on all networks.
 */
export function widenLabel(
  catalog: CatalogReader,
  service: ServiceView,
  seen: readonly ClusterCall[],
  added: readonly ClusterCall[] = [],
): string {
  const stack = stackOfService(service)
  const kept: readonly CallerName[] =
    readLabel(servingOf(service).labels, callersLabel) ??
    (stack === undefined ? [] : [{ name: stack, kind: 'stack' }])
  const own = seen.filter(({ callee }) => callee.id === service.id)
  return suggestLabel(catalog, service, [...workingCalls(catalog, own), ...added], kept)
}
