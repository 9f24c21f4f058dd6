// Decides what the records of nodes prove about a volume. A worker can publish any record, and every
// worker knows the id and the epoch of every volume.
import { findUnsatisfied } from '../cluster/constraint.ts'
import type { NodeView } from '../node.ts'
import type { Observed, VolumeRecord } from '../observed.ts'
import type { ServiceView } from '../service.ts'
import type { Volume } from './volume.ts'

/** Whether a node could run all of these services, whatever its health and load. */
export const suitsAll = (node: NodeView, services: readonly ServiceView[]): boolean =>
  node.runtime === 'docker' &&
  services.every(({ template }) => findUnsatisfied(node, template.constraints) === undefined)

/** Whether a node has the secret that the last home wrote into its marker, in whichever epoch. */
export function hasSecret(
  observed: Observed,
  { id }: NodeView,
  { Name, MarkerKey }: Volume,
): boolean {
  const record = observed.volumes.get(id)?.get(Name)
  if (MarkerKey === undefined || record?.proof?.key !== MarkerKey.Key) return false
  return observed.isProofValid?.(id, record) === true
}

const kinds = ['valid', 'excluded', 'unproven'] as const

/**
 * A node that may have a volume's data: its marker names the volume's current epoch, or a later epoch.
 *
 * - `valid`: it may become the home by itself.
 * - `excluded`: it has the data, but the constraints of a service exclude it.
 * - `unproven`: only an operator can tell whether it has the data.
 */
export interface HomeCandidate {
  readonly kind: (typeof kinds)[number]
  readonly node: NodeView
  readonly record: VolumeRecord
  readonly epoch: number
}

/** A volume whose home is no node of the cluster. */
interface HomelessVolume {
  readonly id: string
  readonly body: Volume
  /** The services that mount it. */
  readonly users: readonly ServiceView[]
}

/**
 * Lists the candidates for a volume's home, the best first. A manager needs no secret where the catalog
 * cannot know one: before the home has reported its key, and for an epoch that began after a restored
 * snapshot was taken.
 */
export function candidatesFor(
  observed: Observed,
  nodes: readonly NodeView[],
  { id, body, users }: HomelessVolume,
): HomeCandidate[] {
  const candidates = nodes.flatMap((node): HomeCandidate[] => {
    const record = observed.volumes.get(node.id)?.get(body.Name)
    if (record?.marker?.id !== id || record.marker.epoch < body.Epoch) return []
    const { epoch } = record.marker
    const isKeyCurrent = body.MarkerKey?.Epoch === body.Epoch
    const isProven =
      (isKeyCurrent && hasSecret(observed, node, body)) ||
      (node.role === 'manager' && (!isKeyCurrent || epoch > body.Epoch))
    if (!isProven) return [{ kind: 'unproven', node, record, epoch }]
    return [{ kind: suitsAll(node, users) ? 'valid' : 'excluded', node, record, epoch }]
  })

  // The secret that a snapshot knows may be that of an outdated copy.
  const isOutdated = ({ epoch }: HomeCandidate): boolean =>
    body.IsRestored === true && candidates.some((it) => it.record.hasData && it.epoch > epoch)
  return candidates
    .filter((candidate) => !isOutdated(candidate))
    .sort(
      (left, right) =>
        kinds.indexOf(left.kind) - kinds.indexOf(right.kind) || right.epoch - left.epoch,
    )
}

/** Whether the nodes that call a volume shared are believed: a manager is, and so are two workers. */
export const confirmsShared = (reporters: readonly NodeView[]): boolean =>
  reporters.length > 1 || reporters.some(({ role }) => role === 'manager')
