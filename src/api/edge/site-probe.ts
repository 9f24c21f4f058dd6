// Sends the probes of an import whose meshctl cannot reach this node's ports.
import * as z from 'zod'
import { orNull } from '#mesh/base/mesh-error.ts'
import { prober } from '#wire/site-probe/prober.ts'
import { ownAddresses } from '#platform/runtime/own-network.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { badRequest, forbidden } from '../server/api-error.ts'
import { sendJson } from '../server/request-context.ts'
import { aliasStatusesOf } from './alias-status.ts'

const port = z.int().min(1).max(65_535)
const host = z.string().min(1).max(255)
const target = { address: z.union([z.ipv4(), z.ipv6()]), port, connectPort: port.exactOptional() }
const siteSchema = z.union([
  z.object({ ...target, kind: z.enum(['http', 'https']), host, path: z.string() }),
  z.object({ ...target, kind: z.literal('tls'), host }),
  z.object({ ...target, kind: z.literal('tcp') }),
])

/** `GET /mesh/import/probe?site=JSON`: what a site answers at an address of this node, without the body. */
export const probeSite: ApiHandler<'GET /mesh/import/probe'> = async (context, request) => {
  const json = orNull((): unknown => JSON.parse(request.query.get('site') ?? ''))
  const site = siteSchema.safeParse(json).data
  if (site === undefined) {
    throw badRequest('site must be JSON with a kind, an IP address and a port')
  }

  const { self } = context.deps.node
  const aliases = aliasStatusesOf(context.localView()).filter(({ Node }) => Node === self)
  const allowed = [...ownAddresses(), ...aliases.flatMap(({ Addresses }) => Addresses)]
  if (!allowed.includes(site.address)) {
    throw forbidden(`${site.address} is not an address of this node or of its aliases`)
  }

  // The query of a redirect may hold a token.
  const answer = await prober.ask(site, site.address)
  const location = answer.kind === 'response' && answer.location?.replace(/([?#]).*/, '$1')
  sendJson(request, 200, { ...answer, ...(location && { location }) })
}
