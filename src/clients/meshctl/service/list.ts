// `service ls`.
import type { PortConfig } from '#model/docker.ts'
import { withCause } from '#model/formats/words.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { modeView } from '#model/service-mode.ts'
import { shortId, shortImage, toSeconds } from '../output/format.ts'
import { printListing, type ListingOptions, type ListingRow } from '../output/listing.ts'
import { parseFilterFlags, type Session } from '../session/session.ts'
import { abbreviateImage } from '#model/formats/image-reference.ts'

const columns = {
  ID: 'ID',
  Name: 'NAME',
  Mode: 'MODE',
  Replicas: 'REPLICAS',
  Image: 'IMAGE',
  Ports: 'PORTS',
}

/** `service ls`: lists the services by name, with their task counts. */
export async function listServices(session: Session, flags: ListingOptions): Promise<void> {
  const services = await session.client.services(parseFilterFlags(flags.filter))
  const rows = [...services].sort(byName).map((service) => rowOf(service, flags.quiet === true))
  printListing(session.io, columns, rows, flags)
}

function rowOf(service: ApiService, hasFullId: boolean): ListingRow {
  const { Spec, ServiceStatus: status } = service
  const { Image } = Spec.TaskTemplate.ContainerSpec
  const maxReplicas = Spec.TaskTemplate.Placement?.MaxReplicas ?? 0
  const summary = isStopped(Spec.Labels)
    ? ` (${withCause('stopped', service.Inactive)})`
    : jobSummary(service) + trafficSummary(service)
  const replicas = `${status?.RunningTasks ?? 0}/${status?.DesiredTasks ?? 0}${summary}`
  const fields = {
    ID: hasFullId ? service.ID : shortId(service.ID),
    Name: Spec.Name,
    Mode: modeView(Spec.Mode).kind.replace('-', ' '),
    Replicas: maxReplicas === 0 ? replicas : `${replicas} (max ${maxReplicas} per node)`,
    Image: shortImage(Image),
    Ports: (service.Endpoint?.Ports ?? []).map(portText).join(', '),
  }
  return { fields, tableOverrides: { Image: abbreviateImage(Image) } }
}

/**
 * What follows the task counts of a job in a listing: Docker's ` (2/3 completed)`, with the failure
 * and the next time of a schedule added. Empty for another service.
 */
function jobSummary({ Spec, JobStatus: job, ServiceStatus: counts }: ApiService): string {
  if (job === undefined) return ''
  const completed = counts?.CompletedTasks ?? 0
  const total =
    Spec.Mode?.ReplicatedJob?.TotalCompletions ?? completed + (counts?.DesiredTasks ?? 0)
  const parts = [
    job.State === 'scheduled' ? 'not run yet' : `${completed}/${total} completed`,
    ...(job.State === 'failed' ? ['failed'] : []),
    ...(job.NextExecution === undefined ? [] : [`next ${toSeconds(job.NextExecution)}`]),
  ]
  return ` (${parts.join(', ')})`
}

function trafficSummary({ Traffic }: ApiService): string {
  if (Traffic?.Canary) return ` (canary ${Traffic.Canary.Percent}%)`
  return Traffic?.IsAsleep ? ' (asleep)' : ''
}

const portText = ({ PublishedPort, TargetPort, Protocol }: PortConfig): string =>
  `*:${PublishedPort ?? ''}->${TargetPort}/${Protocol ?? 'tcp'}`

const byName = (left: ApiService, right: ApiService): number =>
  left.Spec.Name < right.Spec.Name ? -1 : 1
