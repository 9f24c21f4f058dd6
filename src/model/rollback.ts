import type { Random } from '#mesh/base/random.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { findMissingData } from './secrets/data-reference.ts'
import { parseRfc3339 } from './formats/rfc3339.ts'
import { previousSpecOf, serviceClaims, specBeforeRestart, withStopped } from './service.ts'
import type { PortConfig, Service, ServiceSpec, UpdateStatus } from './docker.ts'
import { overlayIdsOf } from './network.ts'
import { isJob, jobStatusAfterChange } from './jobs/job.ts'
import { isStopped } from './labels/service-labels.ts'
import { publishPorts } from './published-ports.ts'
import { repositoryOf } from './formats/image-reference.ts'
import { afterRollback } from './service-deploy.ts'
import { withPresentColocation } from './volumes/colocation.ts'

/** The service after the rollback with its claims, or the reason why it is not possible. */
export type RollbackResult =
  | { readonly kind: 'rolled-back'; readonly body: Service; readonly claims: readonly string[] }
  | { readonly kind: 'refused'; readonly problem: string }

/** The input of `rollBack`. `status` becomes the service's `UpdateStatus`. */
export interface RollbackRequest {
  readonly id: string
  readonly catalog: CatalogReader
  readonly random: Random
  readonly status: UpdateStatus
  /**
   * Whether an operator has asked for the rollback. A manual rollback swaps the two specs and so
   * can be undone. An automatic rollback drops the failed spec. So does the rollback of a canary on
   * trial, because undoing it would release that spec unjudged.
   */
  readonly isManual: boolean
  /** The current spec has never worked, so a manual rollback drops it too. */
  readonly isUnproven?: boolean
  /** The spec to return to in place of the previous one, as a release knows it, stopped or not. A job then does not run. */
  readonly target?: ServiceSpec
  /** Finds the id of the object that holds a claim, if the catalog alone does not tell. */
  readonly holderOf?: (claim: string) => string | undefined
  /** Ports of other services that this transaction frees. */
  readonly freedPorts?: readonly PortConfig[]
}

/**
 * Restores the previous spec of a service, which stays running, stopped or co-located as it is. It fails if
 * another service has taken one of its ports, or if one of its networks was removed.
 */
export function rollBack(service: Service, request: RollbackRequest): RollbackResult {
  const { PreviousSpec: _a, UpdateStatus: _b, Amendment: _c, Stable, Deploy, ...rest } = service
  const [previous, PreviousSpec] = specsAfterRollback(service, request)
  const earlier =
    request.target ?? (previous && withStopped(previous, isStopped(service.Spec.Labels)))
  if (earlier === undefined) return refused('there is no previous spec')
  const spec = withPresentColocation(earlier, service.Spec)
  const { id, catalog, random, status, freedPorts = [] } = request
  const obstacle = findRollbackObstacle(catalog, spec)
  if (obstacle !== null) return refused(obstacle)

  const { Ports = [], VirtualIPs } = service.Endpoint
  const current = [...(Stable?.Ports ?? []), ...Ports, ...freedPorts]
  const wanted = spec.EndpointSpec?.Ports ?? []
  const published = publishPorts({ catalog, wanted, current, random })
  if (published.kind === 'refused') return published
  const { ports } = published

  const nowMs = parseRfc3339(status.StartedAt) ?? 0
  const jobChange = { nowMs, isRollback: true, startsNoRun: request.target !== undefined }
  const body: Service = {
    ...rest,
    Spec: spec,
    ...(PreviousSpec && { PreviousSpec }),
    ...(status.Cause && afterRollback(Deploy)),
    Endpoint: {
      Spec: { Mode: 'vip', ...spec.EndpointSpec },
      ...(ports.length > 0 && { Ports: ports }),
      ...(VirtualIPs !== undefined && { VirtualIPs }),
    },
    SpecVersion: { Index: catalog.index + 1 },
    ...(isJob(spec.Mode)
      ? { JobStatus: jobStatusAfterChange(spec, service, jobChange) }
      : { UpdateStatus: status }),
  }

  const claims = serviceClaims(body)
  const { holderOf = (claim) => catalog.holder(claim)?.id } = request
  const taken = claims.find((claim) => (holderOf(claim) ?? id) !== id)
  if (taken !== undefined) return refused(`${taken} now belongs to another service`)
  return { kind: 'rolled-back', body, claims }
}

/** Returns the spec to which an operator's rollback returns, or undefined if there is none. */
export function manualRollbackSpecOf(service: Service): ServiceSpec | undefined {
  const [earlier] = specsAfterRollback(service, { isManual: true })
  return earlier && withPresentColocation(earlier, service.Spec)
}

/** Returns the current and the previous spec that a service has after a rollback. */
function specsAfterRollback(
  service: Service,
  { isManual, isUnproven = false }: Pick<RollbackRequest, 'isManual' | 'isUnproven'>,
): [current: ServiceSpec | undefined, previous: ServiceSpec | undefined] {
  const previous = previousSpecOf(service)
  const beforeRestart = specBeforeRestart(service)
  const isOnTrial = service.Stable !== undefined && service.Stable.IsSuperseded !== true

  if (isManual && !isOnTrial) return [previous, isUnproven ? beforeRestart : service.Spec]
  return beforeRestart ? [beforeRestart, previous] : [previous, undefined]
}

/**
 * Names a secret, config or network of a spec that was removed, or returns null.
 *
 * @param subject - What the sentence calls the spec.
 */
export function findRollbackObstacle(
  catalog: CatalogReader,
  { TaskTemplate }: ServiceSpec,
  subject = 'the previous spec',
): string | null {
  const missing = findMissingData(catalog, TaskTemplate.ContainerSpec)
  if (missing !== undefined) {
    return `${subject} needs ${missing.kind} ${missing.name}, which was removed`
  }
  const removed = overlayIdsOf(TaskTemplate).find((one) => !catalog.get('network', one))
  return removed === undefined ? null : `network ${removed} was removed`
}

/**
 * Gives the rollback target the registry credentials of the current spec, if both pull from one
 * repository. Its tasks may be needed for longer than its own credentials last.
 */
export function withRenewedRollbackAuth(service: Service): Service {
  const { Spec, PreviousSpec } = service
  const { Image, PullOptions } = Spec.TaskTemplate.ContainerSpec
  if (PreviousSpec === undefined || PullOptions === undefined) return service
  const { TaskTemplate: task } = PreviousSpec
  if (repositoryOf(task.ContainerSpec.Image) !== repositoryOf(Image)) return service
  const TaskTemplate = { ...task, ContainerSpec: { ...task.ContainerSpec, PullOptions } }
  return { ...service, PreviousSpec: { ...PreviousSpec, TaskTemplate } }
}

const refused = (problem: string): RollbackResult => ({ kind: 'refused', problem })
