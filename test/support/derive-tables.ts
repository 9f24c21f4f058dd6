// Derives tables in one step. The daemon keeps its derivers, which then read only what has changed.
import type { RouteInput } from '#node/routing/change-tracker.ts'
import { NetworkDeriver } from '#node/routing/derive-networks.ts'
import { RouteDeriver } from '#node/routing/derive-routes.ts'
import type { NetworkTable } from '#wire/tables/network-table.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'

/** Derives a network table from nothing but its input and the last table. */
export const deriveNetworks = (
  input: RouteInput,
  previous: NetworkTable | null = null,
): NetworkTable => new NetworkDeriver(previous).derive(input)

/** Derives a route table from nothing but its input. */
export const deriveRoutes = (input: RouteInput): RouteTable => new RouteDeriver().derive(input)
