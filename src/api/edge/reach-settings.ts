// The fields of `POST /mesh/edge` that limit the targets of routes.
import * as z from 'zod'
import { containerReachOf, reachOf, reachTargetPattern } from '#model/edge/link/reach/reach.ts'
import type { EdgeSettings } from '#model/edge/settings.ts'
import { badRequest } from '../server/api-error.ts'

const maxTargets = 1024
const text = z.string().max(255)
const targets = z
  .array(text.regex(reachTargetPattern, 'must be a network, localhost[:PORT] or unlimited'))
  .max(maxTargets)

export const reachFields = {
  TraefikReach: z
    .strictObject({
      Networks: z.array(text).max(maxTargets),
      Container: text.exactOptional(),
      EntryPoints: z.array(text).max(maxTargets).exactOptional(),
      Providers: z.array(z.enum(['docker', 'swarm'])).max(2),
      OtherBridges: z
        .array(z.strictObject({ Name: text, Subnet: text, Gateway: text }))
        .max(maxTargets),
      DockerHost: z.strictObject({ Address: z.ipv4(), Node: text.exactOptional() }).exactOptional(),
    })
    .exactOptional(),
  /** The targets to add to the current targets. */
  Reach: targets.default([]),
  RemovedReach: targets.default([]),
}

/**
 * Returns the operator's targets after a change.
 *
 * @throws ApiError 400 for the removal of a target that was never added.
 */
export function changeReach(
  { Reach: current }: EdgeSettings,
  added: readonly string[],
  removed: readonly string[],
): Pick<EdgeSettings, 'Reach'> {
  if (added.length + removed.length === 0) return {}
  const all = new Set(current)
  for (const target of removed) {
    if (!all.delete(target)) throw badRequest(`${target} was not added with --reach-add`)
  }
  for (const target of added) all.add(target)
  if (all.size > maxTargets) throw badRequest(`the reach has at most ${maxTargets} destinations`)
  return { Reach: [...all] }
}

/**
 * Refuses default routes without a limit.
 *
 * @param settings - The settings after the change.
 */
export function checkReach(
  settings: EdgeSettings,
  change: Partial<
    Pick<EdgeSettings, 'TraefikReach' | 'Containers' | 'ExposedByDefault' | 'Network'>
  >,
): void {
  const { TraefikReach, Containers = [] } = change
  const exposing = Containers.filter(({ ExposedByDefault }) => ExposedByDefault)
  if (TraefikReach !== undefined) return

  if (exposing.some((it) => containerReachOf(settings, it).networks.length === 0)) {
    throw missingNetworkError('containers', '--containers-opt network=NAME')
  }

  const changesExposure = change.ExposedByDefault === true || change.Network !== undefined
  const hasNetwork = Boolean(settings.Network) || reachOf(settings).size > 0
  if (changesExposure && settings.ExposedByDefault && !hasNetwork) {
    throw missingNetworkError('services', '--services-opt network=NAME')
  }
}

const missingNetworkError = (targets: string, flag: string): Error =>
  badRequest(
    'exposed-by-default needs a network',
    `the edge dials from the host, so it would publish the ${targets} of private networks too`,
    `add ${flag}`,
  )
