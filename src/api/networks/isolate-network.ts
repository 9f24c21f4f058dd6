// `POST /mesh/networks/{id}/isolation`, which keeps the stacks on a network apart.
import * as z from 'zod'
import { callersOfNetwork, callPolicyOf } from '#model/calls/call-policy.ts'
import {
  describeCall,
  describeCallGap,
  isCallAllowed,
  workingCalls,
  type ClusterCalls,
} from '#model/calls/cluster-calls.ts'
import { findUnenforced } from '#model/calls/enforcement.ts'
import { bypassWarnings, unknownCallerWarnings } from '#model/calls/guard-warnings.ts'
import { containerAdvice, namesAdmitting, widenLabel } from '#model/calls/suggestions.ts'
import { toJson } from '#model/catalog-object.ts'
import { countOf, listOf } from '#model/formats/words.ts'
import type { Network, NetworkIsolation } from '#model/docker.ts'
import { humanDuration } from '#model/formats/units.ts'
import { callersRow, formatCallerName, parseCallerNames } from '#model/labels/callers-label.ts'
import { explainMalformed } from '#model/labels/label-row.ts'
import { isNodeLocal } from '#model/network.ts'
import type { ClusterView } from '#model/observed.ts'
import { networksOfVersions, servicesOf } from '#model/service.ts'
import { retryOnContention, type ApiHandler } from '../server/api-context.ts'
import { badRequest, conflict } from '../server/api-error.ts'
import { decodeBody } from '../server/decode.ts'
import { createOrUpdate, type Stored } from '../server/lookup.ts'
import { sendJson } from '../server/request-context.ts'
import { collectCalls } from './calls.ts'
import { resolveNetwork } from './networks.ts'

const requestSchema = z.strictObject({
  IsIsolated: z.boolean(),
  Allow: z.array(z.string().max(256)).max(256).exactOptional(),
  Accept: z.array(z.string().max(256)).max(256).exactOptional(),
})

/** Isolates an overlay network, or opens it again. No task restarts. */
export const isolateNetwork: ApiHandler<'POST /mesh/networks/{}/isolation'> = async (
  context,
  request,
) => {
  context.requireManager()
  const { IsIsolated, Allow, Accept = [] } = await decodeBody(request, requestSchema, 'isolation')
  const seen = IsIsolated ? await collectCalls(context) : null

  const result = await retryOnContention(context, async () => {
    const found = await resolveNetwork(context, request.reference)
    if (
      found.kind === 'engine' ||
      isNodeLocal(found.network.body) ||
      found.network.body.Spec.Ingress
    ) {
      throw badRequest(
        `network ${request.reference} cannot be isolated`,
        'only the overlay networks of services can',
        'take the containers off it; the edge needs no shared network',
      )
    }

    const { network, view } = found
    const { Isolation: current, ...open } = network.body
    const Isolation = IsIsolated ? isolationOf(Allow ?? current?.Allow ?? []) : null
    const Warnings = Isolation ? checkIsolation(view, network, Isolation) : []
    const checked =
      seen &&
      Isolation &&
      checkCalls(view, network, Isolation, {
        ...seen,
        nowMs: context.deps.clock.nowMs(),
        accepted: Accept,
      })

    const body = toJson(Isolation ? { ...open, Isolation } : open)
    const { id, claims } = network
    await context.write([createOrUpdate(view.catalog, { kind: 'network', id, claims, body })])
    return { Isolation, ...checked, Warnings: [...Warnings, ...(checked?.Warnings ?? [])] }
  })
  sendJson(request, 200, result)
}

/**
 * Builds the isolation to store.
 *
 * @throws ApiError 400 for a malformed name.
 */
function isolationOf(items: readonly string[]): NetworkIsolation {
  const list = items.join() || 'none'
  const names = parseCallerNames(list)
  if (names === null) {
    throw badRequest(`invalid --allow ${list}`, `it ${explainMalformed(callersRow, list)}`)
  }
  return { Allow: names.map(formatCallerName) }
}

/**
 * Checks that the nodes can enforce an isolation, and returns warnings about what stays open.
 *
 * @throws ApiError 400 if it admits every call, or 409.
 */
function checkIsolation(
  view: ClusterView,
  { id, body }: Stored<Network>,
  isolation: NetworkIsolation,
): string[] {
  const { catalog } = view
  const names = callersOfNetwork(isolation)
  const openPorts = names.filter(({ name }) => name === '*').map(({ port }) => port)
  if (openPorts.includes(undefined)) {
    throw badRequest(
      '--allow * would isolate nothing',
      'it admits every container on every port',
      'name the callers, or set mesh.callers=* on the services that all may call',
    )
  }

  const guarded = servicesOf(catalog)
    .filter((service) => networksOfVersions(service).some(({ Target }) => Target === id))
    .filter((service) => callPolicyOf(catalog, service, isolation) !== undefined)
  const [why] = guarded.flatMap((service) => findUnenforced(view, service) ?? [])
  if (why !== undefined) {
    throw conflict(
      `a node cannot isolate network ${body.Spec.Name}`,
      why,
      'repair or drain that node',
    )
  }

  const standalone = `stand-alone containers on ${body.Spec.Name} stay open, and can call only the services that allow *`
  return [
    ...unknownCallerWarnings(catalog, names).map(({ Text }) => Text),
    ...openPorts.map(
      (port) => `every container can call port ${port} of each service without mesh.callers`,
    ),
    ...guarded.flatMap(bypassWarnings),
    ...(body.Spec.Attachable ? [standalone] : []),
  ]
}

/**
 * Checks that an isolation refuses no call that works today.
 *
 * @returns How long the network was watched, and warnings about the calls that are unknown or will be refused.
 * @throws ApiError 409 unless the risk is accepted.
 */
function checkCalls(
  { catalog }: ClusterView,
  { id, body, createdAtMs }: Stored<Network>,
  isolation: NetworkIsolation,
  seen: ClusterCalls & { readonly nowMs: number; readonly accepted: readonly string[] },
): { WatchedSeconds: number; Warnings: string[] } {
  const watchedMs = Math.min(seen.watchedMs, Math.max(0, seen.nowMs - createdAtMs))
  const WatchedSeconds = Math.floor(watchedMs / 1000)
  const gaps = seen.gaps.map(describeCallGap)
  const [confirmed = [], unconfirmed = []] = [seen.calls, seen.unconfirmed].map((calls) =>
    workingCalls(catalog, calls).filter(
      (call) => call.overlay.id === id && !isCallAllowed(catalog, call, isolation),
    ),
  )
  const broken = [...new Set([...confirmed, ...unconfirmed].map(describeCall))]
  if (broken.length === 0) return { WatchedSeconds, Warnings: gaps }

  const list = listOf(broken)
  const risk = `calls:${body.Spec.Name}`
  if (seen.accepted.includes(risk)) {
    return { WatchedSeconds, Warnings: [`this refuses ${list}`, ...gaps] }
  }

  const what = `this would refuse ${countOf(broken.length, 'call')}, seen in ${humanDuration(watchedMs)} of watching`
  if (confirmed.length === 0) {
    throw conflict(
      what,
      `${list}, according to a worker that no longer has a task at either end`,
      `name the callers that you expect in mesh.callers or --allow, or use --accept ${risk}`,
    )
  }

  const ofServices = confirmed.filter(({ isFromContainer }) => !isFromContainer)
  const names = [...isolation.Allow, ...namesAdmitting(ofServices)]
  if (ofServices.length < confirmed.length) {
    const flag = ofServices.length > 0 ? `--allow ${names.join()} ` : ''
    throw conflict(
      what,
      list,
      `use ${flag}--accept ${risk} if no stand-alone container must call again; else ${containerAdvice}`,
    )
  }

  const callees = [...new Set(confirmed.map(({ callee }) => callee))]
  const [only] = callees.length === 1 ? callees : []
  const byLabel = only
    ? `set the label ${widenLabel(catalog, only, seen.calls)} on ${only.name}`
    : 'set the labels of `meshctl network calls --suggest`'
  throw conflict(what, list, `${byLabel}, or use --allow ${names.join()}, or --accept ${risk}`)
}
