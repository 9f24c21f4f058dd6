// `POST /containers/prune`, which spares the last containers of stopped and sleeping services.
import * as z from 'zod'
import { lastTasksOfIdleServices } from '#model/traffic/sleep.ts'
import type { ApiContext } from '../server/api-context.ts'
import { matchesPruneLabels, parseFilters, untilMsOf } from '../server/filters.ts'
import type { LocalEngine } from '../server/local-engine.ts'
import { writeJson, type RequestContext } from '../server/request-context.ts'
import { removalTimeoutMs } from '../volumes/engine-volumes.ts'

const containersSchema = z.array(
  z.object({
    Id: z.string(),
    State: z.string(),
    /** When the container was created, in Unix seconds. */
    Created: z.number(),
    Labels: z.record(z.string(), z.string()).nullish(),
    SizeRw: z.number().nullish(),
  }),
)

interface PrunedContainers {
  readonly ContainersDeleted: readonly string[]
  readonly SpaceReclaimed: number
}

/**
 * Removes stopped containers, except the last ones of stopped and sleeping services. The engine cannot
 * exclude a list of containers, so on a node with such a service this applies the engine's rule
 * itself. A container that stays keeps its image and its volumes from their prunes.
 *
 * @throws ApiError 400 for a malformed filter, or 503 if the engine does not respond.
 */
export async function pruneContainers(
  context: ApiContext,
  engine: LocalEngine,
  request: Omit<RequestContext, 'reference'>,
): Promise<void> {
  const { req, res, query } = request
  const spared = () => lastTasksOfIdleServices(context.localView().catalog, context.deps.node.self)
  if (spared().length === 0) return engine.forward(req, res)

  const filters = parseFilters(query, ['label', 'label!', 'until'])
  const untilMs = untilMsOf(filters, context.deps.clock.nowMs())
  // The sizes are only reported, and measuring them may take too long.
  const listing = await engine
    .json('/containers/json?all=1&size=1')
    .catch(() => engine.json('/containers/json?all=1'))

  const ContainersDeleted: string[] = []
  let SpaceReclaimed = 0
  for (const { Id, State, Created, Labels, SizeRw } of containersSchema.parse(listing)) {
    if (res.destroyed) return
    // The listing rounds the time down.
    const isSelected = (Created + 1) * 1000 <= untilMs && matchesPruneLabels(filters, Labels ?? {})
    if (!isSelected || !['created', 'exited', 'dead'].includes(State)) continue
    if (spared().some(({ id }) => id === Labels?.['mesh.task'])) continue
    if ((await engine.delete(`/containers/${Id}`, removalTimeoutMs)).status !== 204) continue
    ContainersDeleted.push(Id)
    SpaceReclaimed += Math.max(0, SizeRw ?? 0)
  }
  writeJson<PrunedContainers>(request, 200, { ContainersDeleted, SpaceReclaimed })
}
