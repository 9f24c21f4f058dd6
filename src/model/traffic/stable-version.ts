// The stable version of a service during a canary: the ports that it keeps, what differs from it only
// after the promotion, and what a rollback needs. `Service.Stable` marks a service that has one.
import { isEdgeLabel } from '../cluster/edge.ts'
import type { PortConfig, ServiceSpec } from '../docker.ts'
import { containerLabelPrefix } from '../labels/container-options.ts'
import { canaryLabel } from '../labels/traffic-labels.ts'
import { portClaim, rollbackSpecOf, servingOf, type ServiceView } from '../service.ts'
import { portKey } from '../task-ports.ts'

/**
 * Returns the effective ports of a canary's stable spec, without the ports that the service can no
 * longer claim.
 *
 * @param known - The ports that the service has now. A dynamic port keeps its number from them.
 * @param mayClaim - Whether the service may hold this claim.
 */
export function stablePortsOf(
  { EndpointSpec }: ServiceSpec,
  known: readonly PortConfig[],
  mayClaim: (claim: string) => boolean,
): PortConfig[] {
  const wanted = EndpointSpec?.Ports ?? []
  const taken = new Set(wanted.map((port) => claimOf(port, port.PublishedPort)))
  return wanted.flatMap((port): PortConfig[] => {
    const Protocol = port.Protocol || 'tcp'
    if (port.PublishMode === 'host') return [{ ...port, Protocol }]
    const isSameTarget = (other: PortConfig): boolean =>
      other.TargetPort === port.TargetPort &&
      (other.Protocol || 'tcp') === Protocol &&
      other.PublishMode !== 'host' &&
      !taken.has(claimOf(other, other.PublishedPort))
    const PublishedPort = port.PublishedPort || known.find(isSameTarget)?.PublishedPort
    if (!PublishedPort || !mayClaim(claimOf(port, PublishedPort))) return []
    taken.add(claimOf(port, PublishedPort))
    return [{ ...port, Protocol, PublishMode: 'ingress', PublishedPort }]
  })
}

const claimOf = ({ Protocol }: PortConfig, port = 0): string => portClaim(Protocol || 'tcp', port)

/**
 * Returns the rollback target while its secrets, configs, networks and volumes count as in use: from
 * the start of a canary to the end of its update, and while an update is paused. Otherwise it is
 * history, as in Swarm.
 */
export function neededRollbackSpecOf(service: ServiceView): ServiceSpec | undefined {
  const { stable, updateStatus, body } = service
  const isNeeded = stable !== null || updateStatus?.State === 'paused'
  return isNeeded ? rollbackSpecOf(body) : undefined
}

/**
 * Explains why a secret, config, network or volume cannot be removed while a rollback of the
 * service needs it; see `neededRollbackSpecOf`.
 */
export function explainRollbackUse({
  name,
  updateStatus,
}: ServiceView): [why: string, hint: string] {
  const rollback = `\`meshctl service rollback ${name}\``
  return updateStatus?.State === 'paused'
    ? [
        `the update of ${name} is paused, and the version before it needs it`,
        `deploy a working version, or run ${rollback}`,
      ]
    : [
        `the stable version of ${name} needs it until its canary has ended`,
        `try again when the update has completed; \`meshctl service promote --full ${name}\` leaves out its steps`,
      ]
}

/**
 * The prefixes of the labels that do not wait for a canary's promotion: each task has them from its
 * own version, or they control the update itself.
 */
const ownLabels = [
  containerLabelPrefix,
  canaryLabel,
  'mesh.drain',
  'mesh.reschedule',
  'mesh.stopped',
  'mesh.update.',
  'mesh.volume.',
]

/** Whether a label applies to the service as a whole, and so cannot have two values. */
const isSharedLabel = (label: string): boolean =>
  isEdgeLabel(label) ||
  (label.startsWith('mesh.') &&
    !label.endsWith('.proxy-protocol') &&
    !ownLabels.some((prefix) => label.startsWith(prefix)))

/** The changes of a canary that wait for its promotion. They are named without their values. */
export interface DeferredChanges {
  /** The published ports that the promotion opens, such as `8080/tcp`. */
  readonly openedPorts: readonly string[]
  readonly closedPorts: readonly string[]
  readonly labels: readonly string[]
  /** The number of replicas before and after. Null if it stays. */
  readonly replicas: readonly [from: number, to: number] | null
  readonly hasEndpointMode: boolean
}

/**
 * Lists the changes of a service that wait for its canary's promotion. Without a canary, there are
 * none.
 */
export function deferredChangesOf(service: ServiceView): DeferredChanges {
  const serving = servingOf(service)
  const before = publishedOf(serving)
  const after = publishedOf(service)
  const labels = new Set([...Object.keys(serving.labels), ...Object.keys(service.labels)])
  const from = countOf(serving)
  const to = countOf(service)
  return {
    openedPorts: [...after.difference(before)],
    closedPorts: [...before.difference(after)],
    labels: [...labels]
      .filter((label) => isSharedLabel(label) && serving.labels[label] !== service.labels[label])
      .sort(),
    replicas: from === to || from === 0 || to === 0 ? null : [from, to],
    hasEndpointMode: endpointModeOf(serving) !== endpointModeOf(service),
  }
}

const publishedOf = ({ ports }: ServiceView): Set<string> =>
  new Set(ports.map(({ protocol, publishedPort }) => portKey(protocol, publishedPort)))

/**
 * Returns the fixed number of replicas of a service, or 0 if it has none. With `mesh.scale`, the
 * count of the spec is only the initial count.
 */
const countOf = ({ mode, mesh }: ServiceView): number =>
  mode.kind === 'replicated' && mesh.traffic.scale === null ? mode.replicas : 0

const endpointModeOf = ({ body }: ServiceView): string => body.Spec.EndpointSpec?.Mode || 'vip'
