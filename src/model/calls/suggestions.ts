// The values of `mesh.allow` and `--allow` that would admit given calls.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { allowLabel, type CallerName } from '../labels/allow-label.ts'
import { readLabel } from '../labels/service-labels.ts'
import { servingOf, stackOfService, type ServiceView } from '../service.ts'
import { isGrantedTo, mayCall } from './call-grant.ts'
import { grantOf } from './call-guard.ts'
import { sourceOfCall, workingCalls, type ClusterCall } from './cluster-calls.ts'

/** What a hint says in place of a label, if the caller is a stand-alone container. */
export const containerAdvice =
  'run the container as a service, because only *:PORT in mesh.allow admits it, and that admits every container'

/** A service that calls more ports than this is named without a port. */
const maxPortsOfCaller = 4

const formatName = ({ name, port }: CallerName): string =>
  port === undefined ? name : `${name}:${port}`

/**
 * Returns the narrowest name of a caller in a label of `ownStack`. Only `*` admits a stand-alone container.
 * A service of that stack can hide the name of another service or stack.
 */
function nameOfCaller(
  catalog: CatalogReader,
  call: ClusterCall,
  ownStack?: string,
): string | undefined {
  if (call.isFromContainer) return '*'
  const source = sourceOfCall(call)
  const short = source.stack === undefined ? call.from : call.from.replace(`${source.stack}_`, '')
  return [short, call.from, source.stack ?? call.from].find((name) => {
    const grant = grantOf(catalog, { name }, ownStack)
    // The short name of `blog_blog` is also that of its whole stack.
    const isTooWide = name === short && grant.serviceId === undefined
    return name !== 'none' && !isTooWide && isGrantedTo(grant, source)
  })
}

/** Names the callers of `calls`, each with its ports unless it belongs to `ownStack`. */
export function namesAdmitting(
  catalog: CatalogReader,
  calls: readonly ClusterCall[],
  ownStack?: string,
): string[] {
  const byName = Map.groupBy(calls, (call) => nameOfCaller(catalog, call, ownStack))
  return [...byName]
    .flatMap(([name, own]) => {
      if (name === undefined) return []
      const ports = [...new Set(own.map(({ port }) => port))]
      const isSibling =
        ownStack !== undefined && own.every((call) => sourceOfCall(call).stack === ownStack)
      const hasManyPorts = name !== '*' && ports.length > maxPortsOfCaller
      return isSibling || hasManyPorts ? name : ports.map((port) => formatName({ name, port }))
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
  const guard = [{ serviceId: service.id }, ...kept.map((name) => grantOf(catalog, name, stack))]
  const others = calls.filter(
    (call) => call.callee.id === service.id && !mayCall(guard, sourceOfCall(call), call.port),
  )
  const names = [...kept.map(formatName), ...namesAdmitting(catalog, others, stack)]
  return `${allowLabel}=${names.join() || 'none'}`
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
  const kept =
    readLabel(servingOf(service).labels, allowLabel) ??
    (stack === undefined ? [] : [{ name: stack }])
  const own = seen.filter(({ callee }) => callee.id === service.id)
  return suggestLabel(catalog, service, [...workingCalls(catalog, own), ...added], kept)
}
