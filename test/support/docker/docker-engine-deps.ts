import type { Clock } from '#mesh/base/clock.ts'
import { silentLog } from '#mesh/base/log.ts'
import type { DockerEngineDeps } from '#node/containers/docker/docker-engine.ts'
import { MemoryDisk } from '../fakes/memory-disk.ts'

/** Dependencies of a `DockerEngine` outside a daemon. */
export const dockerEngineDeps = (clock: Clock, disk = new MemoryDisk()): DockerEngineDeps => ({
  clock,
  log: silentLog,
  disk,
  clusterAddresses: () => [],
})
