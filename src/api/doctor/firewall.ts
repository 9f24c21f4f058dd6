// Handlers for `/mesh/doctor/firewall`.
import * as z from 'zod'
import { maxFilteredPorts, portStates, type FilteredPort } from '#model/diagnosis/filtered-port.ts'
import { observeFilteredPorts } from '#node/doctor/filtered-ports.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { badRequest } from '../server/api-error.ts'
import { sendJson } from '../server/request-context.ts'
import { observedPartsOf } from './node-access.ts'

const isPort = (text: string): boolean =>
  /^[1-9]\d{0,4}\/(?:tcp|udp)$/.test(text) && Number.parseInt(text) <= 65_535

/** Validates a name that becomes part of a command for the operator. */
const argument = z
  .string()
  .regex(/^\w[\w+./-]{0,127}$/)
  .catch('NAME')

const ownerSchema = z.union([
  z.object({ name: z.enum(['ufw', 'iptables', 'iptables-legacy']) }),
  z.object({ name: z.literal('firewalld'), zone: argument }),
  z.object({ name: z.literal('nftables'), family: argument, table: argument, chain: argument }),
])

/** What a manager accepts of another node's report on its firewall. */
export const filteredPortsSchema: z.ZodType<FilteredPort[]> = z
  .array(
    z.object({
      port: z.string().overwrite((text) => (isPort(text) ? text : '0/tcp')),
      state: z.enum(portStates),
      closedBy: z.array(ownerSchema).max(32),
      isDialable: z.boolean(),
      bypassesDockerUser: z.literal(true).exactOptional(),
    }),
  )
  .max(maxFilteredPorts)

function parsePorts(list: string | null): string[] {
  const ports = list ? list.split(',') : []
  if (ports.length <= maxFilteredPorts && ports.every(isPort)) return ports
  throw badRequest(`ports must list at most ${maxFilteredPorts} ports, such as 80/tcp,53/udp`)
}

/** Reads the target port of each asked port. 0 means that it is not known. */
const parseTargets = (list: string | null): number[] =>
  (list ?? '').split(',', maxFilteredPorts).map((it) => Number.parseInt(it) || 0)

/** `GET /mesh/doctor/firewall?ports=LIST&targets=LIST`: what each node's firewall does with these ports, or with those of its ingress. */
export const sendFirewalls: ApiHandler<'GET /mesh/doctor/firewall'> = async (context, request) => {
  const ports = parsePorts(request.query.get('ports'))
  const targets = parseTargets(request.query.get('targets'))
  const { reports } = await context.fanOut.collect({
    path: `/mesh/doctor/firewall/self?ports=${ports.join(',')}&targets=${targets.join(',')}`,
    schema: filteredPortsSchema,
    local: () => observeFilteredPorts(observedPartsOf(context), ports, targets),
  })
  const firewalls = [...reports].map(([NodeID, Ports]) => ({ NodeID, Ports }))
  sendJson(request, 200, firewalls)
}

export const sendOwnFirewall: ApiHandler<'GET /mesh/doctor/firewall/self'> = async (
  context,
  request,
) => {
  const ports = parsePorts(request.query.get('ports'))
  const targets = parseTargets(request.query.get('targets'))
  sendJson(request, 200, await observeFilteredPorts(observedPartsOf(context), ports, targets))
}
