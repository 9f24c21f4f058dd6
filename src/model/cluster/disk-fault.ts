// A node's report that the disk of its data directory is unusable, and its wording.
import type { NodeId } from '#mesh/base/ids.ts'
import { showPath } from '../node-errors.ts'
import { isPresent, presenceOf, type DiskFault, type Observed } from '../observed.ts'

const wordings = {
  full: { label: 'disk full', predicate: 'is full' },
  hanging: { label: 'disk hangs', predicate: 'does not complete writes' },
  failing: { label: 'disk fails', predicate: 'rejects writes' },
} as const satisfies Record<DiskFault['kind'], object>

/** The fault that a live node reports. The last report of an absent node says nothing. */
export const diskFaultOf = (observed: Observed, node: NodeId): DiskFault | undefined =>
  isPresent(presenceOf(observed, node)) ? observed.nodes.get(node)?.diskFault : undefined

/** Two words, such as `disk full`. */
export const diskFaultLabel = ({ kind }: DiskFault): string => wordings[kind].label

/** Such as `the disk of /var/lib/meshd is full, so the node gets no new tasks`. */
export const describeDiskFault = ({ kind, path }: DiskFault): string =>
  `the disk of ${showPath(path)} ${wordings[kind].predicate}, so the node gets no new tasks`

/** What the operator can do on that node. */
export const diskFaultRemedy = ({ kind }: DiskFault): string =>
  kind === 'full'
    ? 'free space there, for example with `meshctl cluster prune`, or enlarge the disk'
    : 'read `dmesg` there, and check the device, its mount and any frozen file system'
