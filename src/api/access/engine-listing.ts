// The containers that a node would report after a change of the edge. A node reports none until it is
// chosen, so `edge import` sends its engine's list.
import type { ContainerInfo } from 'dockerode'
import * as z from 'zod'
import { containerReachOf } from '#model/edge/link/reach/reach.ts'
import type { EdgeSettings } from '#model/edge/settings.ts'
import { labelsNamedBy } from '#model/edge/read/traefik/default-rule.ts'
import { nodeById } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { listingOf } from '#node/containers/standalone/container-listing.ts'

const text = z.string().default('')
const port = z.int().min(0).max(65_535).default(0)

/** The fields of the engine's `GET /containers/json` that `listingOf` reads. */
const containerSchema = z.looseObject({
  Id: text,
  Names: z.array(z.string()).default([]),
  Labels: z.record(z.string(), z.string()).default({}),
  Created: z.number().default(0),
  State: text,
  Status: text,
  Ports: z
    .array(z.looseObject({ Type: text, IP: text, PrivatePort: port, PublicPort: port }))
    .default([]),
  HostConfig: z.looseObject({ NetworkMode: text }).prefault({}),
  NetworkSettings: z
    .looseObject({ Networks: z.record(z.string(), z.looseObject({ IPAddress: text })).default({}) })
    .prefault({}),
})

/** The schema of `AccessProposal.Engine`. */
export const engineSchema = z.strictObject({
  Node: z.string(),
  Containers: z.array(containerSchema).default([]),
  Bridges: z.array(z.string()).default([]),
})

/** Returns a view in which the engine's node has reported its containers under `settings`. */
export function withEngineListing(
  view: ClusterView,
  settings: EdgeSettings,
  { Node, Containers, Bridges }: z.infer<typeof engineSchema>,
): ClusterView {
  const node = nodeById(view.catalog, Node)
  const provider = settings.Containers?.find((it) => it.Node === Node)
  if (node === undefined || provider === undefined) return view

  // Nothing is dialled, so it matters only that a bridge has a gateway.
  const gateways = new Map(Bridges.map((name) => [name, '0.0.0.0']))
  const listing = listingOf(
    Containers as unknown as ContainerInfo[],
    new Set(Bridges),
    provider,
    labelsNamedBy(settings.DefaultRule),
    containerReachOf(settings, provider),
    gateways,
  )
  const listings = new Map(view.observed.listings).set(node.id, listing)
  return { ...view, observed: { ...view.observed, listings } }
}
