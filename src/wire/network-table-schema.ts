// The `NetworkTable` as the daemon sends it to the ingress process.

import * as z from 'zod'
import { nodeId } from '#mesh/base/ids.ts'
import type { UnchangedRange } from '#model/list-delta.ts'
import { startConditions } from '#model/observed.ts'
import type { NetworkDelta } from './tables/network-delta.ts'
import type { NetworkTable, OverlayNetwork } from './tables/network-table.ts'

const node = z.string().transform((text) => nodeId(text))

/** A list from which invalid items are left out, so that each of them fails alone. */
export const validItems = <Item>(item: z.ZodType<Item>) =>
  z.array(z.unknown()).transform((values) =>
    values.flatMap((value) => {
      const decoded = item.safeParse(value)
      return decoded.success ? [decoded.data] : []
    }),
  )

const position = z.int().min(0)

/** Validates the ranges that a list takes over from its earlier version. */
export const keptRanges: z.ZodType<readonly UnchangedRange[]> = z.array(
  z.object({ at: position, from: position, count: position }),
)

const endpoint = z.object({
  id: z.string(),
  node,
  address: z.ipv4(),
  state: z.enum(['starting', 'ready', 'draining', 'silent', 'down']),
  isUnreachable: z.boolean().exactOptional(),
  awaits: z.enum(startConditions).exactOptional(),
  serviceId: z.string().exactOptional(),
  stack: z.string().exactOptional(),
  names: z.array(z.string()),
  dnsServers: z.array(z.string()).exactOptional(),
  hasOtherNetworks: z.boolean().exactOptional(),
  hasNetAdmin: z.boolean().exactOptional(),
  resolverPid: z.int().positive().exactOptional(),
})

const service = z.object({
  id: z.string(),
  name: z.string(),
  stack: z.string().exactOptional(),
  aliases: z.array(z.string()),
  isRemoved: z.boolean().exactOptional(),
  vip: z.ipv4().exactOptional(),
  httpPorts: z.array(z.int().min(1).max(65_535)).min(1).exactOptional(),
  listsUnhealthyTasks: z.boolean().exactOptional(),
  prefersLocal: z.boolean().exactOptional(),
  siteNodes: z.array(node).exactOptional(),
  canary: z.object({ percent: z.number(), tasks: z.array(z.string()) }).exactOptional(),
  withdrawnTask: z.string().exactOptional(),
  sleepsAfterMs: z.number().exactOptional(),
  restart: z.object({ generation: z.int().min(0) }).exactOptional(),
})

const grant = z.object({
  serviceId: z.string().exactOptional(),
  stack: z.string().exactOptional(),
  port: z.int().min(1).max(65_535).exactOptional(),
})

const network: z.ZodType<OverlayNetwork> = z.object({
  // The id becomes part of interface names and of packet frames.
  id: z.string().regex(/^[\w-]{1,64}$/),
  name: z.string(),
  subnet: z.cidrv4(),
  gateway: z.ipv4(),
  isInternal: z.boolean(),
  isAttachable: z.boolean(),
  ranges: validItems(z.object({ node, range: z.cidrv4() })),
  endpoints: validItems(endpoint),
  services: validItems(service),
  guards: z.record(z.string(), validItems(grant)).exactOptional(),
  reserved: validItems(z.object({ stack: z.string(), names: z.array(z.string()) })).exactOptional(),
})

/** Validates a `NetworkTable`. An invalid network, range, endpoint or service is left out. */
export const networkTableSchema: z.ZodType<NetworkTable> = z.object({
  version: z.int().min(0),
  catalogIndex: z.int().min(0).exactOptional(),
  self: node,
  signature: z.string().exactOptional(),
  nameServers: z.array(z.string()).exactOptional(),
  waitingVips: validItems(z.ipv4()).exactOptional(),
  edgeAddresses: validItems(z.ipv4()).exactOptional(),
  edgeNames: validItems(
    z.object({ network: z.string(), names: z.array(z.string()) }),
  ).exactOptional(),
  networks: validItems(network),
})

/** Validates a `NetworkDelta`, and leaves out invalid items too. */
export const networkDeltaSchema: z.ZodType<NetworkDelta> = z.object({
  table: networkTableSchema,
  removed: z.array(z.string()),
  kept: z.record(
    z.string(),
    z.object({
      releasedAddresses: z.array(z.string()),
      services: keptRanges,
      liftedGuards: z.array(z.string()),
    }),
  ),
})
