// When a disk counts as filling up, and the wording of a node's report about it. Each level ends well below
// the value at which it starts, so that it does not flap.
import type { NodeId } from '#mesh/base/ids.ts'
import { showPath } from '../node-errors.ts'
import { isPresent, presenceOf, type DiskPressure, type Observed } from '../observed.ts'

/** What a file system has used, and what it has left for users other than root, as in df(1). */
export type DiskUsage = Readonly<
  Record<DiskPressure['resource'], { readonly used: number; readonly free: number }>
>

/**
 * The used share of a disk at which pressure begins, and the share at which it ends. They are the
 * thresholds of the kubelet's image garbage collection.
 */
const highShare = 0.85
const targetShare = 0.8
/** A disk is critical if it has less than this share free, and also less than `criticalFree`. */
const criticalFreeShare = 0.05
const criticalFree = { space: 2 * 2 ** 30, inodes: 100_000 }
const recoveryFactor = 1.25

/**
 * Returns the pressure on one file system's space or inodes, or null if it has enough of both.
 *
 * @param former - Its level so far, which lasts until the disk has clearly recovered.
 */
export function pressureOf(
  path: string,
  usage: DiskUsage,
  former?: DiskPressure['level'],
): DiskPressure | null {
  const factor = former === 'critical' ? recoveryFactor : 1
  const maxShare = former === undefined ? highShare : targetShare
  return worstPressure(
    (['space', 'inodes'] as const).map((resource) => {
      const { used, free } = usage[resource]
      // A file system without a limit of inodes reports 0 of 0.
      const total = used + free
      if (free < factor * Math.min(criticalFreeShare * total, criticalFree[resource])) {
        return { level: 'critical', resource, path }
      }
      return used > maxShare * total ? { level: 'high', resource, path } : null
    }),
  )
}

/**
 * Returns the most severe of the disk pressures, and the first among equals. Null if there is none.
 */
export const worstPressure = (all: readonly (DiskPressure | null)[]): DiskPressure | null =>
  all.find((one) => one?.level === 'critical') ?? all.find((one) => one !== null) ?? null

/** The pressure that a live node reports. The last report of an absent node says nothing. */
export const diskPressureOf = (observed: Observed, node: NodeId): DiskPressure | undefined =>
  isPresent(presenceOf(observed, node)) ? observed.nodes.get(node)?.diskPressure : undefined

/** Such as `the disk of /var/lib/docker is filling up: over 80 % of its space is in use`. */
export const describeDiskPressure = ({ level, resource, path }: DiskPressure): string =>
  level === 'high'
    ? `the disk of ${showPath(path)} is filling up: over ${targetShare * 100} % of its ${resource} ${resource === 'space' ? 'is' : 'are'} in use`
    : `the disk of ${showPath(path)} is nearly out of ${resource}, so the node gets only tasks that fit nowhere else`

/** Returns the advice for an operator whose node is short of disk space or inodes. */
export const diskPressureRemedy = ({ resource }: Pick<DiskPressure, 'resource'>): string =>
  `run \`meshctl cluster prune\`, find what else takes the ${resource} there with ${resource === 'space' ? '`docker system df` and `du -x`' : '`du -x --inodes`'}, or enlarge the disk`
