// Gives a service another spec in a pass of the leader. The API has checked that spec, but a port, a network or
// a secret may have gone since.
import type { JobStatus, Service, ServiceDeploy, ServiceSpec } from '#model/docker.ts'
import { isJob, jobStatusAfterChange, jobStatusAfterRotation } from '#model/jobs/job.ts'
import { publishPorts } from '#model/published-ports.ts'
import { findRollbackObstacle } from '#model/rollback.ts'
import { asInactive, serviceClaims, type ServiceView } from '#model/service.ts'
import type { ChangeSet } from '../change-set.ts'
import { withHeldRoutes } from '../held-routes.ts'
import { withMountsInEffect } from './changed-mounts.ts'
import { continueUpdate } from './continue-update.ts'
import { freedPortsFor, storeSpec } from './store-spec.ts'
import { withSpec } from './with-spec.ts'

/** How a spec is written. */
interface WriteOptions {
  /** The service's part in its release afterwards. */
  readonly Deploy: ServiceDeploy | undefined
  /** What becomes of a job: it runs as after a client's write, it does not, or only a secret has changed. */
  readonly job: 'runs' | 'rests' | 'is-rotated'
}

/** Updates a service, or lets an inactive one serve. Returns why that is not possible, or null. */
export function writeSpec(
  changeSet: ChangeSet,
  service: ServiceView,
  wanted: ServiceSpec,
  { Deploy, job }: WriteOptions,
): string | null {
  const { catalog, random, nowMs } = changeSet
  const obstacle = findRollbackObstacle(catalog, wanted, 'it')
  if (obstacle !== null) return obstacle

  const { body: current } = service
  const spec = withMountsInEffect(catalog, service, wanted)
  const held = [...(current.Endpoint.Ports ?? []), ...(current.Stable?.Ports ?? [])]
  const published = publishPorts({
    catalog,
    wanted: spec.EndpointSpec?.Ports ?? [],
    current: [...held, ...freedPortsFor(changeSet, service, spec)],
    random,
  })
  if (published.kind === 'refused') return published.problem

  // What an inactive service had is no version to which a rollback may return.
  const jobStatus = jobStatusOf(current, spec, { job, nowMs })
  const written = withSpec(catalog, current, { spec, ports: published.ports, jobStatus })
  const { PreviousSpec: _inactive, ...activated } = written
  const isActivated = current.Inactive !== undefined
  const next = isActivated ? activated : continueUpdate(catalog, service.id, written, nowMs)
  const member = { ...next, ...(Deploy && { Deploy }) }
  const body = isActivated ? member : withHeldRoutes(catalog, service, member)

  const isTaken = (claim: string): boolean =>
    (changeSet.holderOf(claim) ?? service.id) !== service.id
  const taken = serviceClaims(body).find(isTaken)
  if (taken !== undefined) return `${taken} now belongs to another service`
  storeSpec(changeSet, service, body)
  return null
}

function jobStatusOf(
  current: Service,
  spec: ServiceSpec,
  { job, nowMs }: { readonly job: WriteOptions['job']; readonly nowMs: number },
): JobStatus | undefined {
  if (!isJob(spec.Mode)) return undefined
  if (job === 'is-rotated' && current.JobStatus) {
    return jobStatusAfterRotation(spec, current.JobStatus)
  }

  // The schedule of an inactive job begins anew.
  const before = current.Inactive ? { ...current, Spec: { ...spec, Labels: {} } } : current
  return jobStatusAfterChange(spec, before, { nowMs, startsNoRun: job === 'rests' })
}

/** Takes a service out of the set that serves; see `Service.Inactive`. */
export function deactivate(
  changeSet: ChangeSet,
  service: ServiceView,
  reason: string,
  Deploy: ServiceDeploy | undefined,
): void {
  const { Deploy: _former, ...body } = asInactive(service.body, reason)
  const SpecVersion = { Index: changeSet.catalog.index + 1 }
  storeSpec(changeSet, service, { ...body, SpecVersion, ...(Deploy && { Deploy }) })
}
