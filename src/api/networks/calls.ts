// Handlers for `/mesh/calls`: who has called whom. Neither needs a leader.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import {
  describeCaller,
  describeCallGap,
  isCallAllowed,
  mergeCallRecords,
  workingCalls,
  type ClusterCall,
  type ClusterCalls,
} from '#model/calls/cluster-calls.ts'
import { suggestLabel } from '#model/calls/suggestions.ts'
import { asData, printable } from '#mesh/base/mesh-error.ts'
import type { ApiServiceCall } from '#model/responses/calls.ts'
import { servicesOf, type ServiceView } from '#model/service.ts'
import { callRecordSchema } from '#wire/call-record-schema.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { findServiceIds } from '../server/lookup.ts'
import { queryFlag, sendJson } from '../server/request-context.ts'

/** Collects the calls that the nodes have recorded up to now. */
export async function collectCalls(context: ApiContext): Promise<ClusterCalls> {
  const own = context.deps.readCalls()
  const { reports, missing } = await context.fanOut.collect({
    path: '/mesh/calls/self',
    schema: callRecordSchema,
    local: () => own,
  })
  const merged = mergeCallRecords(context.localView(), reports, await own)
  const silent = missing.map(({ Name, Error }) => ({
    node: Name,
    why: asData(printable(Error.slice(0, 300))),
    isRecent: true,
  }))
  return { ...merged, gaps: [...silent, ...merged.gaps] }
}

/** `GET /mesh/calls`: all calls, or with `service` the calls from and to a service or stack. `suggest` adds labels. */
export const listCalls: ApiHandler<'GET /mesh/calls'> = async (context, request) => {
  context.requireManager()
  const reference = request.query.get('service')
  const wantedIds = reference === null ? null : findServiceIds(context.localView(), reference)
  const isWanted = (service?: ServiceView): boolean => wantedIds?.has(service?.id ?? '') ?? true

  const { calls, watchedMs, gaps } = await collectCalls(context)
  const { catalog } = context.localView()
  const selected = calls.filter(({ caller, callee }) => isWanted(caller) || isWanted(callee))
  const services = servicesOf(catalog).filter(isWanted)
  const suggested = queryFlag(request.query, 'suggest')
    ? suggest(catalog, services, selected)
    : null

  // No service was watched before it existed.
  const nowMs = context.deps.clock.nowMs()
  const maxAgeMs = services.reduce((max, it) => Math.max(max, nowMs - it.createdAtMs), 0)
  sendJson(request, 200, {
    At: new Date(nowMs).toISOString(),
    WatchedSeconds: Math.floor(Math.min(watchedMs, maxAgeMs) / 1000),
    Calls: selected.map((call) => renderCall(catalog, call)),
    ...suggested,
    Warnings: [...gaps.map(describeCallGap), ...(suggested?.Warnings ?? [])],
  })
}

/** `GET /mesh/calls/self`: this node's record. Managers call it. */
export const reportCalls: ApiHandler<'GET /mesh/calls/self'> = async ({ deps }, request) => {
  sendJson(request, 200, await deps.readCalls())
}

function suggest(
  catalog: CatalogReader,
  services: readonly ServiceView[],
  calls: readonly ClusterCall[],
) {
  const byCallee = Map.groupBy(workingCalls(catalog, calls), ({ callee }) => callee.id)
  const attached = services.filter(({ template }) => template.overlayIds.length > 0)
  return {
    Suggestions: attached.map((it) => ({
      Service: it.name,
      Label: suggestLabel(catalog, it, byCallee.get(it.id) ?? []),
    })),
    Warnings: attached
      .filter(({ id }) => byCallee.get(id)?.some(({ isFromContainer }) => isFromContainer))
      .map(
        ({ name }) =>
          `a stand-alone container calls ${name}; only *:PORT admits it, and that admits every container`,
      ),
  }
}

const renderCall = (catalog: CatalogReader, call: ClusterCall): ApiServiceCall => ({
  From: describeCaller(call),
  FromServiceID: call.caller?.id ?? null,
  To: call.to,
  ToServiceID: call.callee.id,
  Network: call.network,
  Port: call.port,
  Protocol: call.protocol,
  LastAt: new Date(call.lastAtMs).toISOString(),
  WasRefused: call.isRefused,
  Tries: call.tries,
  IsAllowed: isCallAllowed(catalog, call),
})
