// Handlers for the links between nodes. Neither needs a leader.
import * as z from 'zod'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { asData, printable } from '#mesh/base/mesh-error.ts'
import { pathOf, type PeerPath } from '#model/diagnosis/paths.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import { presenceOf } from '#model/observed.ts'
import type { ApiNodeLink, ApiPath, LinkReport } from '#model/responses/links.ts'
import { figureSchema } from '#wire/ingress-counts.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { findObject } from '../server/lookup.ts'
import { sendJson } from '../server/request-context.ts'

const maxErrorLength = 300

const figuresSchema = z.object({
  RoundTripMs: figureSchema.nullable(),
  SentBytesPerSecond: figureSchema,
  ReceivedBytesPerSecond: figureSchema,
})
const linkReportSchema: z.ZodType<LinkReport> = z.array(z.tuple([z.string(), figuresSchema]))

/** `GET /mesh/stats/nodes/{id or name}`: the links of one node. Only that node is asked. */
export const listNodeLinks: ApiHandler<'GET /mesh/stats/nodes/{}'> = async (context, request) => {
  context.requireManager()
  const view = context.localView()
  const nameOf = ({ id }: { readonly id: string }): string => nodeById(view.catalog, id)?.name ?? ''
  const node = nodeId(findObject(view.catalog, 'node', request.reference, nameOf).id)

  const outcome = await readLinks(context, node)
  const figures = new Map('value' in outcome ? outcome.value : [])
  const peers = nodesOf(view.catalog).filter(({ id }) => id !== node)
  const Links = peers.map(({ id, name }): ApiNodeLink => {
    const outbound = pathOf(view, node, id)
    const measured = figures.get(id) ?? null
    // The last round trip says nothing about a link that has failed since.
    const isWorking = outbound !== null && outbound.kind !== 'none'
    return {
      NodeID: id,
      Name: name,
      Outbound: renderPath(outbound),
      Inbound: renderPath(pathOf(view, id, node)),
      Figures: isWorking ? measured : measured && { ...measured, RoundTripMs: null },
    }
  })
  sendJson(request, 200, {
    Links,
    ...('error' in outcome && { Error: asData(printable(outcome.error.slice(0, maxErrorLength))) }),
  })
}

/** `GET /mesh/stats/links/self`: the figures of this node's links. Managers call it. */
export const reportLinks: ApiHandler<'GET /mesh/stats/links/self'> = ({ deps }, request) => {
  sendJson(request, 200, deps.links.current())
}

async function readLinks(
  context: ApiContext,
  node: NodeId,
): Promise<{ readonly value: LinkReport } | { readonly error: string }> {
  if (node === context.deps.node.self) return { value: context.deps.links.current() }
  const presence = presenceOf(context.localView().observed, node)
  if (presence === 'dead' || presence === 'left') return { error: 'is down' }
  return context.fanOut.queryRemote(node, {
    path: '/mesh/stats/links/self',
    schema: linkReportSchema,
  })
}

const renderPath = (path: PeerPath | null): ApiPath | null =>
  path && { Kind: path.kind, ...(path.kind === 'relayed' && { Relay: path.relay }) }
