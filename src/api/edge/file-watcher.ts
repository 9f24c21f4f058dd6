// Whether an `edge apply --watch` runs. Its heartbeats stay in one manager's memory, and never enter Raft.
import { hash32 } from '#mesh/base/hash.ts'
import { storedEdgeSettings } from '#model/cluster/edge.ts'
import { watcherHeartbeatMs } from '#model/edge/settings.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { sendJson } from '../server/request-context.ts'

const maxSilenceMs = 3 * watcherHeartbeatMs

/** The monotonic time of the last heartbeat that each API has got. */
const lastHeartbeats = new WeakMap<ApiContext, number>()

/** `GET /mesh/edge/watcher`: responds with a hash that changes with the `FileSource`. The poll counts as a heartbeat. */
export const takeWatcherHeartbeat: ApiHandler<'GET /mesh/edge/watcher'> = async (
  context,
  request,
) => {
  context.requireManager()
  lastHeartbeats.set(context, context.deps.clock.monotonicMs())

  const { FileSource = null } = storedEdgeSettings(context.localView().catalog)
  sendJson(request, 200, { SourceHash: hash32(JSON.stringify(FileSource)) })
}

/** Whether a watcher has lately sent a heartbeat to this node. */
export const hasFileWatcher = (context: ApiContext): boolean =>
  context.deps.clock.monotonicMs() - (lastHeartbeats.get(context) ?? -Infinity) < maxSilenceMs
