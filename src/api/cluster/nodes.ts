import type { Node } from '../../model/docker.ts'
import type { ClusterView } from '../../model/observed.ts'
import { againIfOutdated } from '../server/retry-on-conflict.ts'
import type { ApiContext } from '../server/api-context.ts'
import { conflict } from '../server/api-error.ts'
import { decode } from '../server/decode.ts'
import { isSet, requiredVersion, sendJson, type RequestContext } from '../server/request-context.ts'
import { nameOf, refuseManagerRemoval, updateSpec } from './node-role.ts'
import { parseFilters, passes, passesLabels, type Filters } from '../server/filters.ts'
import { all, find, type Found } from '../server/lookup.ts'
import { nodeState, renderNode } from '../server/render.ts'
import { readJson } from '../server/request-body.ts'
import { nodeSpecSchema } from '../services/schema.ts'
import { withNewGossipKey } from './swarm.ts'

const filterKeys = ['id', 'name', 'label', 'node.label', 'membership', 'role']

export async function listNodes(context: ApiContext, exchange: RequestContext): Promise<void> {
  const filters = parseFilters(exchange.query, filterKeys)
  const view = await context.currentView()
  const { leader } = context.deps.node.leader()
  const nodes = all<Node>(view.catalog, 'node')
    .filter((node) => isWanted(node, filters))
    .map((node) => renderNode(node, view, leader))
  sendJson(exchange, 200, nodes)
}

function isWanted({ id, body }: Found<Node>, filters: Filters): boolean {
  return (
    passes(filters, 'id', (start) => id.startsWith(start)) &&
    passes(filters, 'name', (start) => body.Description.Hostname.startsWith(start)) &&
    passes(filters, 'role', (role) => role === body.Spec.Role) &&
    passes(filters, 'membership', (membership) => membership === 'accepted') &&
    passesLabels(filters, 'label', body.Description.Engine.Labels ?? {}) &&
    passesLabels(filters, 'node.label', body.Spec.Labels ?? {})
  )
}

const namesOf = (node: Found<Node>): string[] => [nameOf(node)]

/** `self` is ours: the node that answers. */
export function findNode(view: ClusterView, reference: string, self: string): Found<Node> {
  const wanted = reference === 'self' ? self : reference
  return find<Node>(view.catalog, { kind: 'node', reference: wanted, names: namesOf })
}

export async function inspectNode(
  context: ApiContext,
  exchange: RequestContext,
  reference: string,
): Promise<void> {
  const view = await context.currentView()
  const node = findNode(view, reference, context.deps.node.self)
  sendJson(exchange, 200, renderNode(node, view, context.deps.node.leader().leader))
}

export async function updateNode(
  context: ApiContext,
  exchange: RequestContext,
  reference: string,
): Promise<void> {
  context.refuseOnWorker()
  const version = requiredVersion(exchange.query)
  const spec = decode(nodeSpecSchema, await readJson(exchange.req), 'node spec')
  const old = findNode(await context.currentView(), reference, context.deps.node.self)
  await updateSpec(context, { ...old, version }, spec)
  exchange.res.writeHead(200, { 'content-length': 0 }).end()
}

export async function removeNode(
  context: ApiContext,
  exchange: RequestContext,
  reference: string,
): Promise<void> {
  const isForced = isSet(exchange.query, 'force')
  await againIfOutdated(async () => {
    const view = await context.currentView()
    const node = findNode(view, reference, context.deps.node.self)
    if (nodeState(node, view) !== 'down' && !isForced) refuseRunning(node)
    refuseManagerRemoval(node, context)
    const ref = { kind: 'node', id: node.id }
    // It knows the key of the gossip, which opens 7946/udp to whoever has it.
    const changes = withNewGossipKey(view, context, true)
    await context.write([{ kind: 'delete', ref, ifVersion: node.version }, ...changes])
  })
  exchange.res.writeHead(200, { 'content-length': 0 }).end()
}

function refuseRunning(node: Found<Node>): never {
  throw conflict(
    `node ${nameOf(node)} is not down and can't be removed`,
    'its tasks run, and it would be shut out at once',
    'stop meshd on it first, or use --force',
  )
}
