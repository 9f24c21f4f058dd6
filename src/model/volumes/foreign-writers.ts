// Keeps the first task of a service off data that a container of Swarm, of Compose or of anyone else writes.
import { formerHostsLabel } from '../cluster/swarm-import.ts'
import type { ServiceSpec } from '../docker.ts'
import { acceptedWritersLabel, type ServiceView } from '../service.ts'
import type { VolumeView } from './volume.ts'

const riskPrefix = 'writer:'

/** A running container that is no task of its node, and that mounts a volume writable. */
export interface ForeignWriter {
  readonly name: string
  /** The program that has started it, if its labels tell. */
  readonly owner?: 'swarm' | 'compose' | undefined
}

/** Whether no task of a service has run on a volume yet. Only then does it wait, so a restart never does. */
export const isNewToVolume = ({ body }: VolumeView, serviceId: string): boolean =>
  body.StartedServices?.includes(serviceId) === false

/** Returns the spec with the containers that these values of `--accept` name. */
export function withAcceptedWriters(
  spec: ServiceSpec,
  accepted: readonly string[] = [],
): ServiceSpec {
  const names = accepted.flatMap((id) =>
    id.startsWith(riskPrefix) ? id.slice(riskPrefix.length) : [],
  )
  if (names.length === 0 || !spec.TaskTemplate.ContainerSpec.Mounts?.length) return spec
  return { ...spec, Labels: { ...spec.Labels, [acceptedWritersLabel]: names.toSorted().join(',') } }
}

const nextSteps = {
  swarm: 'move its service with meshctl swarm import, or remove it from the Swarm',
  compose: 'stop its project with docker compose down',
} as const

/** Explains why a task waits for one of these containers, or returns null if its service accepts them all. */
export function explainForeignWriter(
  writers: readonly ForeignWriter[],
  source: string,
  service: Pick<ServiceView, 'name' | 'labels'> | undefined,
): { readonly reason: string; readonly hint: string } | null {
  const accepted = service?.labels[acceptedWritersLabel]?.split(',') ?? []
  // An imported service has run beside all of them, except its own tasks in the Swarm.
  const isImported = service?.labels[formerHostsLabel] !== undefined
  const first = writers.find(
    ({ name }) => !accepted.includes(name) && (!isImported || name.startsWith(`${service.name}.`)),
  )
  if (first === undefined) return null
  const { name, owner } = first
  const step = owner === undefined ? `stop it with docker stop ${name}` : nextSteps[owner]
  return {
    reason: `container ${name} writes to ${source}`,
    hint: `${step}; if both may write at once, repeat the command with --accept ${riskPrefix}${name}`,
  }
}
