// Handlers for `/mesh/addresses`. A worker serves the list too, because an address moves without a quorum. A
// refused address does not stay in the catalog, where a node would claim it once its owner is switched off.
import * as z from 'zod'
import { sleep } from '#mesh/base/clock.ts'
import { canonicalIp, isBindableIp, isLoopbackIp } from '#mesh/base/ip-address.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { isWildcard } from '#mesh/transport/local-address.ts'
import { activeHolders, elect, servesMore, type Election } from '#model/addresses/election.ts'
import { moveTimeoutMs } from '#model/addresses/history.ts'
import { explainExclusion, reportAddress, reportAddresses } from '#model/addresses/report.ts'
import type { AddressReport } from '#model/addresses/report.ts'
import { deleteChange, getBody } from '#model/catalog-object.ts'
import { validateConstraint } from '#model/cluster/constraint.ts'
import { isLeftOutOfEdge, isSelfReported } from '#model/cluster/edge-nodes.ts'
import { addressKind, addressObject, isSelectedFor } from '#model/cluster/floating-address.ts'
import type { FloatingAddress } from '#model/cluster/floating-address.ts'
import { listOf, namesOf } from '#model/formats/words.ts'
import { nodesOf } from '#model/node.ts'
import { findNode } from '../cluster/nodes.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { badRequest, conflict, notFound, unavailable } from '../server/api-error.ts'
import { decodeBody } from '../server/decode.ts'
import { asStored, type Stored } from '../server/lookup.ts'
import { sendJson } from '../server/request-context.ts'

const maxAddresses = 16
/**
 * Longest wait for a node to claim a new address. It lets the first few candidates probe the
 * segment, one after the other.
 */
const claimTimeoutMs = 12_000
const pollMs = 100

const additionSchema = z.strictObject({
  Address: z.string().max(100),
  Constraints: z.array(z.string().max(1024)).max(64).default([]),
})
const moveSchema = z.strictObject({ Node: z.string().max(256) })

export const listAddresses: ApiHandler<'GET /mesh/addresses'> = (context, request) => {
  const reports = reportAddresses(context.localView(), context.deps.clock.nowMs())
  sendJson(request, 200, reports)
}

/**
 * `POST /mesh/addresses`: adds an address, and waits for its holder.
 *
 * @throws ApiError 409 if it belongs to a machine, or is in no node's subnet.
 */
export const addAddress: ApiHandler<'POST /mesh/addresses'> = async (context, request) => {
  context.requireManager()
  const wanted = await decodeBody(request, additionSchema, 'floating address')
  const address = { ...wanted, Address: parseAddress(wanted.Address) }
  checkNew((await context.linearizableView()).catalog, address)

  await context.write([{ kind: 'create', object: addressObject(address) }])
  const election = await awaitElection(context, address, claimTimeoutMs, isDecided)
  const report = reportAddress(context.localView(), address, context.deps.clock.nowMs())
  if (isRefused(election)) {
    await context.write([deleteChange(addressKind, address.Address, null)])
    throw conflict(
      `no node can hold ${address.Address}`,
      report.Reason,
      "choose an unused address in the nodes' subnet, outside the range of its DHCP server",
    )
  }

  const Warnings = warningsOf(context.localView().catalog, address, report)
  sendJson(request, 201, { ...report, Warnings })
}

function parseAddress(text: string): string {
  const address = canonicalIp(text)
  if (address === null) {
    const hint = 'give one address without a prefix length, such as 192.168.1.50'
    throw badRequest(`${JSON.stringify(text)} is not an IP address`, undefined, hint)
  }
  if (isBindableIp(address) && !isLoopbackIp(address) && !isWildcard(address)) return address
  throw badRequest(`${address} cannot be a floating address`, 'clients cannot connect to it')
}

function checkNew(catalog: CatalogReader, address: FloatingAddress): void {
  const { Address, Constraints } = address
  for (const error of Constraints.map(validateConstraint)) {
    if (error !== null) throw badRequest(error)
  }
  if (catalog.get(addressKind, Address) !== undefined) {
    const hint = `to change its constraints, first run \`meshctl address rm ${Address}\``
    throw conflict(`floating address ${Address} already exists`, undefined, hint)
  }
  if (catalog.list(addressKind).length >= maxAddresses) {
    throw conflict(`a cluster can have at most ${maxAddresses} floating addresses`)
  }
  const nodes = nodesOf(catalog)
  const owner = nodes.find((node) => canonicalIp(node.address) === Address)
  if (owner !== undefined) {
    const hint = 'choose an address that no machine has'
    throw conflict(`${Address} is the address of node ${owner.name}`, undefined, hint)
  }
  if (nodes.some((node) => isSelectedFor(catalog, address, node))) return
  const unmet = Constraints.join(' and ') || "the edge's constraints"
  throw conflict(`no node meets ${unmet}`, undefined, 'see `meshctl node update --label-add`')
}

/**
 * Polls the election of the address's holder until `isFinal` accepts it. After `timeoutMs`, it
 * returns the election as it then is.
 */
async function awaitElection(
  context: ApiContext,
  address: FloatingAddress,
  timeoutMs: number,
  isFinal: (election: Election) => boolean,
): Promise<Election> {
  const { clock } = context.deps
  const deadlineMs = clock.monotonicMs() + timeoutMs
  for (;;) {
    const election = elect(context.localView(), address)
    if (isFinal(election) || clock.monotonicMs() >= deadlineMs) return election
    await sleep(clock, pollMs)
  }
}

function isDecided({ nodes, holders, candidates }: Election): boolean {
  const isAwaited = nodes.some(({ exclusion }) => exclusion === 'no-record')
  return !isAwaited && (holders.length > 0 || candidates.length === 0)
}

/**
 * Whether the nodes report that the address is unusable: it is in use, or in no node's subnet. The
 * lack of a holder is not enough, because a node that is drained or down may hold the address
 * later.
 */
function isRefused({ nodes, holders }: Election): boolean {
  if (holders.length > 0) return false
  const selected = nodes.filter(({ exclusion }) => exclusion !== 'constraint')
  const problems = selected.flatMap(({ record }) => (record ? (record.problem ?? 'none') : []))
  return (
    problems.some((problem) => ['taken', 'own', 'router'].includes(problem)) ||
    (problems.length > 0 && problems.every((problem) => problem === 'no-subnet'))
  )
}

function warningsOf(
  catalog: CatalogReader,
  address: FloatingAddress,
  { Status, Reason, Candidates, Exclusions, Impairments }: AddressReport,
): string[] {
  const withoutEdge = nodesOf(catalog).filter(
    (node) => isSelectedFor(catalog, address, node) && isLeftOutOfEdge(catalog, node.id),
  )
  const warnings = [
    Status !== 'held' && `${Status === 'unheld' ? 'no node holds it: ' : ''}${Reason}`,
    Status === 'held' &&
      Candidates.length < 2 &&
      ['no other node can take it over', ...Exclusions].join('; '),
    ...Impairments,
    withoutEdge.length > 0 &&
      `the edge does not respond while it is on ${listOf(namesOf(withoutEdge))}`,
    ...address.Constraints.filter(isSelfReported).map(
      (text) => `any node can claim to meet ${text}; prefer a label of node.labels`,
    ),
  ]
  return warnings.filter((warning) => warning !== false)
}

function findAddress(catalog: CatalogReader, reference: string): Stored<FloatingAddress> {
  const object = catalog.get(addressKind, canonicalIp(reference) ?? '')
  if (object === undefined) throw notFound('floating address', reference)
  return asStored(addressKind, object)
}

/**
 * `POST /mesh/addresses/{address}/move`: responds once the node is the only holder.
 *
 * @throws ApiError 409 if the node is no candidate or another serves more, or 503 if it has not taken the address in time.
 */
export const moveAddress: ApiHandler<'POST /mesh/addresses/{}/move'> = async (context, request) => {
  context.requireManager()
  const { node, clock } = context.deps
  const { Node } = await decodeBody(request, moveSchema, 'move')

  // Record the move, if the node can take the address and keep it.
  const { address, target } = await retryOnContention(context, async (view) => {
    const { body, version } = findAddress(view.catalog, request.reference)
    const { id } = findNode(view, Node, node.self)
    const { nodes, candidates } = elect(view, body)
    const target = nodes.find((each) => each.id === id)
    if (target === undefined || !candidates.includes(target)) {
      throw conflict(`${Node} cannot hold ${body.Address}`, target && explainExclusion(target))
    }

    const better = candidates.find((each) => servesMore(each, target))
    if (better !== undefined) {
      const why = `${explainExclusion(target)}, so ${better.name} would take the address from it`
      const hint = `see \`meshctl ingress ls\` on ${target.name}`
      throw conflict(`${Node} cannot hold ${body.Address}`, why, hint)
    }

    const address = { ...body, Move: { To: target.id, AtMs: clock.nowMs() } }
    await context.write([{ kind: 'update', object: addressObject(address), ifVersion: version }])
    return { address, target }
  })

  // Wait until the nodes have carried it out.
  const hasMoved = (election: Election): boolean =>
    activeHolders(election)
      .map(({ id }) => id)
      .join() === target.id
  const election = await awaitElection(context, address, moveTimeoutMs, hasMoved)
  if (!hasMoved(election)) {
    const now = election.nodes.find(({ id, exclusion }) => id === target.id && exclusion !== null)
    const what = `${target.name} has not taken ${address.Address} over`
    throw unavailable(what, now && explainExclusion(now), 'see `meshctl address ls`')
  }

  const view = context.localView()
  const current = getBody(view.catalog, addressKind, address.Address) ?? address
  const report = reportAddress(view, current, clock.nowMs())
  sendJson(request, 200, { ...report, Warnings: report.Impairments })
}

/** `DELETE /mesh/addresses/{address}`. Its holder removes it at once, which ends its connections. */
export const removeAddress: ApiHandler<'DELETE /mesh/addresses/{}'> = async (context, request) => {
  const { id } = findAddress((await context.linearizableView()).catalog, request.reference)
  await context.write([deleteChange(addressKind, id, null)])
  request.res.writeHead(204).end()
}
