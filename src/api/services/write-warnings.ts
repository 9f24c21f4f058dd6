// Collects the warnings about a service that is about to be stored.
import { startFirstWarning } from '#manager/orchestrator/dry-run/dry-run.ts'
import type { PlannedBeside } from '#model/cluster/edge-containers.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ServiceView } from '#model/service.ts'
import type { ApiWarning } from '#model/warnings.ts'
import { routeWarnings, trustWarningsOf } from '../edge/route-list.ts'
import type { ApiContext } from '../server/api-context.ts'
import { stableVersionWarnings } from '../traffic/canary-changes.ts'
import { accessWarnings } from './access-warnings.ts'
import { imageWarnings, specWarnings } from './spec-warnings.ts'
import { volumeWarnings } from './volume-warnings.ts'

/** What a write is a part of. */
interface WarningOptions {
  /** The client has the warnings about its whole stack's access. */
  readonly isPreviewed?: boolean | undefined
  readonly beside?: PlannedBeside
}

/** Lists what a client should know about its spec. */
export function writeWarnings(
  context: ApiContext,
  view: ClusterView,
  service: ServiceView,
  { isPreviewed = false, beside }: WarningOptions,
): ApiWarning[] {
  const state = service.updateStatus?.State
  const trustedRanges = new Set([...service.mesh.ingress.values()].flatMap(({ trust }) => trust))
  return [
    startFirstWarning(view, service) ?? [],
    state?.endsWith('paused')
      ? `the update stays paused; \`service update ${service.name}\` without options resumes it`
      : [],
    stableVersionWarnings(view.catalog, service),
    specWarnings(view, service),
    // A rollback names no image, so no registry could have been expected.
    state === 'rollback_started' ? [] : imageWarnings(view, service, context.deps.clock.nowMs()),
    volumeWarnings(view, service),
    routeWarnings(view, service, beside),
    isPreviewed ? [] : accessWarnings(view, service),
    trustWarningsOf(context, [...trustedRanges]),
  ].flat()
}
