// Merges the nodes' records into the calls of the cluster, and judges them by the present rules.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { NetworkIsolation } from '../docker.ts'
import { humanDuration } from '../formats/units.ts'
import { networksOf, type NetworkView } from '../network.ts'
import { nodesOf, type NodeView } from '../node.ts'
import type { ClusterView } from '../observed.ts'
import { networksOfVersions, serviceByName, type ServiceView } from '../service.ts'
import { tasksOfNode } from '../task.ts'
import { mayCall, type CallSource } from './call-grant.ts'
import { callerIdentityOf, callPolicyOf } from './call-policy.ts'
import { callRetentionMs, joinCalls, type CallRecord, type RecordedCall } from './call-record.ts'

/** A recorded call whose services are still on its network. */
export interface ClusterCall extends RecordedCall {
  readonly overlay: NetworkView
  /** Undefined for a stand-alone container. */
  readonly caller: ServiceView | undefined
  readonly callee: ServiceView
}

/** Why calls of a node may be missing. `why` completes a sentence about the node. */
export interface CallGap {
  readonly node: string
  readonly why: string
  /** Whether calls of the last `recentCallMs` may be missing. */
  readonly isRecent?: boolean
}

/** The calls that the cluster has seen, by the clock of the manager that has collected them. */
export interface ClusterCalls {
  readonly calls: readonly ClusterCall[]
  /** The calls that a worker reports without a task at either end, as after a scale-down. They never become advice. */
  readonly unconfirmed: readonly ClusterCall[]
  /** For how long that manager has watched. A node with a much shorter time is among `gaps`. */
  readonly watchedMs: number
  readonly gaps: readonly CallGap[]
}

/** For this long, the doctor reports a refusal. */
export const recentCallMs = 3_600_000
/** Nodes that start together differ by less than this in the time that they have watched. */
const watchToleranceMs = 600_000

/**
 * Merges the records of the nodes.
 *
 * @param own - The record of this manager, which gives the clock and the time watched.
 */
export function mergeCallRecords(
  view: ClusterView,
  records: ReadonlyMap<NodeId, CallRecord>,
  own: CallRecord,
): ClusterCalls {
  const networks = new Map(networksOf(view.catalog).map((it) => [it.name, it]))
  const gaps: CallGap[] = []
  const unconfirmed: ClusterCall[] = []

  const calls = nodesOf(view.catalog).flatMap((node) => {
    const record = records.get(node.id)
    if (record === undefined) return []
    const known = record.calls.flatMap(
      (it) => resolveCall(view.catalog, it, networks.get(it.network)) ?? [],
    )
    const isCredible = node.role === 'manager' ? () => true : isOwnCallOf(view, node)
    const { credible = [], others = [] } = Object.groupBy(known, (call) =>
      isCredible(call) ? 'credible' : 'others',
    )
    unconfirmed.push(...others)

    const reasons = explainGaps(record, own, others.length)
    gaps.push(...reasons.map((gap) => ({ node: node.name, ...gap })))
    return credible.map((call) => ({ ...call, lastAtMs: own.atMs - ageOf(record, call.lastAtMs) }))
  })
  return {
    calls: joinCalls(calls),
    unconfirmed: joinCalls(unconfirmed),
    watchedMs: own.watchedMs,
    gaps,
  }
}

const ageOf = ({ atMs }: CallRecord, timeMs: number): number =>
  Math.min(Math.max(0, atMs - timeMs), callRetentionMs)

function explainGaps(
  record: CallRecord,
  own: CallRecord,
  ignored: number,
): Omit<CallGap, 'node'>[] {
  const { watchedMs, missedAtMs } = record
  const reasons = []
  if (watchedMs + watchToleranceMs < own.watchedMs * 0.9) {
    reasons.push({ why: `has watched for only ${humanDuration(watchedMs)}` })
  }
  if (missedAtMs !== null) {
    const ageMs = ageOf(record, missedAtMs)
    reasons.push({
      why: `could not record all calls ${humanDuration(ageMs)} ago`,
      isRecent: ageMs < recentCallMs,
    })
  }
  if (ignored > 0) {
    reasons.push({ why: `no longer has a task at either end of ${ignored} of its calls` })
  }
  return reasons
}

/** Finds the ends of a call. Returns null if the network is gone, or a service has left it. */
function resolveCall(
  catalog: CatalogReader,
  call: RecordedCall,
  overlay: NetworkView | undefined,
): ClusterCall | null {
  if (overlay === undefined) return null
  const memberOf = (name: string): ServiceView | undefined => {
    const service = serviceByName(catalog, name)
    return service && networksOfVersions(service).some(({ Target }) => Target === overlay.id)
      ? service
      : undefined
  }

  const callee = memberOf(call.to)
  const caller = call.isFromContainer ? undefined : memberOf(call.from)
  const hasCaller = call.isFromContainer ? overlay.isAttachable : caller !== undefined
  if (callee === undefined || !hasCaller) return null
  // Only its node knows the name of a container, so that name is data.
  const from = caller?.name ?? (/^\w[\w.-]*$/.test(call.from) ? call.from : '')
  return { ...call, from, to: callee.name, overlay, caller, callee }
}

/** Returns a test for the calls about which a worker may speak: one end is its task, running or ended, or its container. */
function isOwnCallOf(
  { catalog, observed }: ClusterView,
  { id }: NodeView,
): (call: ClusterCall) => boolean {
  const services = new Set(tasksOfNode(catalog, id).map(({ serviceId }) => serviceId))
  const containers = new Set(
    Array.from(observed.containers.get(id)?.values() ?? [], ({ name }) => name),
  )
  return ({ caller, callee, from }) =>
    services.has(callee.id) || (caller ? services.has(caller.id) : containers.has(from))
}

/** Returns the identity by which guards judge a call. */
export const sourceOfCall = ({ caller }: ClusterCall): CallSource =>
  caller ? callerIdentityOf(caller) : {}

/** Whether the present rules allow a call, or would do so with another isolation of its network. */
export const isCallAllowed = (
  catalog: CatalogReader,
  call: ClusterCall,
  isolation: NetworkIsolation | undefined = call.overlay.body.Isolation,
): boolean => mayCall(callPolicyOf(catalog, call.callee, isolation), sourceOfCall(call), call.port)

/** Selects the calls that were answered, and that the present rules still allow. */
export const workingCalls = (
  catalog: CatalogReader,
  calls: readonly ClusterCall[],
): ClusterCall[] => calls.filter((call) => !call.isRefused && isCallAllowed(catalog, call))

/** Names a caller for operators. */
export function describeCaller({ from, isFromContainer }: RecordedCall): string {
  if (!isFromContainer) return from
  return from === '' ? 'a container' : `container ${from}`
}

/** Describes a call as `web -> db 5432/tcp`. */
export const describeCall = (call: RecordedCall): string =>
  `${describeCaller(call)} -> ${call.to} ${call.port}/${call.protocol}`

/** Words a gap as a warning. */
export const describeCallGap = ({ node, why }: CallGap): string =>
  `calls may be missing: ${node} ${why}`
