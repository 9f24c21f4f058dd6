import { capacityOf } from '#ingress/limits/capacity.ts'
import { NodeLoad, type NodeLoadDeps } from '#ingress/limits/node-load.ts'
import { SharedCounts } from '#ingress/limits/shared-counts.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'

/** The capacity of a large machine, which no test reaches. */
export const testCapacity = capacityOf({ descriptors: 2 ** 20, memoryBytes: 2 ** 34, threads: 1 })

/** Returns the counts of a process with one thread. */
export const testCounts = (): SharedCounts =>
  new SharedCounts([SharedCounts.allocateMemory()], 0, 1)

/** Returns the load of a worker that has no sockets and no tunnels, unless `deps` says otherwise. */
export const testLoad = (
  capacity = testCapacity,
  counts = testCounts(),
  deps: Partial<NodeLoadDeps> = {},
): NodeLoad =>
  new NodeLoad(counts, capacity, {
    clock: systemClock,
    defer: queueMicrotask,
    countSockets: () => 0,
    countStreamsTo: () => 0,
    maxStreams: { perThread: 8192, perNode: 16_384 },
    onNearlyFull: () => {},
    onRefused: () => {},
    ...deps,
  })
