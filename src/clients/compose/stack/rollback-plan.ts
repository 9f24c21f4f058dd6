// Describes what a rollback does to each service.
import { listOf } from '#model/formats/words.ts'
import { effectiveSpecOf, namedAnonymousMountsOf } from '#model/anonymous-volumes.ts'
import { isJob } from '#model/jobs/job.ts'
import { stoppedLabel } from '#model/labels/service-labels.ts'
import type { ApiService } from '#model/responses/objects.ts'
import type { RollbackPlan } from '#model/responses/releases.ts'
import { describeSpecChange, specChanges, type SpecChange } from '#model/spec-changes.ts'
import { classifyMounts, sharesData, writesData } from '#model/volumes/mounts.ts'
import { withNetworkNames, type DeployedNetwork } from './plan.ts'
import type { ServiceSpec } from '#model/docker.ts'

/** A service that returns to an earlier spec. */
interface RollbackStep {
  readonly service: ApiService
  /** The spec that it gets. */
  readonly target: ServiceSpec
  readonly changes: readonly SpecChange[]
  /**
   * Whether a service that writes data gets another image or other secrets. An older database may
   * not read the files of a newer version, and an older key may not decrypt them.
   */
  readonly endangersData: boolean
}

/** Plans the rollback in which the services of these names get `specs`. */
export const planReturn = (
  services: readonly ApiService[],
  specs: readonly ServiceSpec[],
  networks: readonly DeployedNetwork[],
): RollbackStep[] =>
  services.flatMap((service) => {
    const target = specs.find(({ Name }) => Name === service.Spec.Name)
    return target ? stepOf(service, target, networks) : []
  })

/** Plans the rollback of one service. */
export const planServiceRollback = (
  service: ApiService,
  networks: readonly DeployedNetwork[],
): RollbackStep =>
  stepOf(service, service.RollbackSpec ?? service.PreviousSpec ?? service.Spec, networks)

function stepOf(
  service: ApiService,
  target: ServiceSpec,
  networks: readonly DeployedNetwork[],
): RollbackStep {
  const { Spec } = service
  // A rollback leaves a service running or stopped as it is.
  const changes = specChanges(
    withNetworkNames(Spec, networks),
    withNetworkNames(target, networks),
  ).filter(({ field }) => field !== `Labels.${stoppedLabel}`)

  const isWriter =
    !isJob(Spec.Mode) &&
    [effectiveSpecOf(service), target].some((it) => classifyMounts(it).some(writesData))
  const isRisky = changes.some(({ field }) => field === 'Image' || field.startsWith('Secrets.'))
  return { service, target, changes, endangersData: isWriter && isRisky }
}

/** Returns a warning for each step that endangers data. */
export const describeEndangeredData = (steps: readonly RollbackStep[]): string[] =>
  steps
    .filter(({ endangersData }) => endangersData)
    .map(({ service, target }) => {
      const warning = `${target.Name} writes data, which is not rolled back; its earlier image or secrets may not work with that data`
      const paths = listOf(namedAnonymousMountsOf(service).map(({ Target }) => Target))
      return paths === ''
        ? warning
        : `${warning}. If that image has other files in ${paths}, it gets them, and what is there is set aside`
    })

/** Describes the steps of a plan, one line for each change. */
export const describeRollback = (steps: readonly RollbackStep[]): string[] =>
  steps.flatMap(({ service, changes }) => [
    `roll back ${isJob(service.Spec.Mode) ? 'job' : 'service'} ${service.Spec.Name}`,
    ...changes.map((change) => `  ${describeSpecChange(change)}`),
  ])

/** Names the state to which a stack returns. */
export const describeTarget = ({ Target }: RollbackPlan): string =>
  `${Target.IsBefore ? 'what ran before ' : ''}release ${Target.Number}`

/** Whether the stack already runs the specs of a plan, and has no release that the rollback would end. */
export const changesNoCode = ({ Specs, Stopped, IsUnfinished }: RollbackPlan): boolean =>
  Specs.length + Stopped.length === 0 && !IsUnfinished

/** Describes the rollback of a stack with these services: its lines, and a warning for each writer that it endangers. */
export function describeStackRollback(
  plan: RollbackPlan,
  services: readonly ApiService[],
  networks: readonly DeployedNetwork[],
): { readonly lines: string[]; readonly dangers: string[] } {
  const serving = services.filter(({ Inactive }) => Inactive === undefined)
  const steps = planReturn(serving, plan.Specs, networks)
  const started = plan.Specs.filter(({ Name }) => !serving.some(({ Spec }) => Spec.Name === Name))
  const lines = [
    `return to ${describeTarget(plan)}`,
    ...describeRollback(steps.filter(({ changes }) => changes.length > 0)),
    ...started.map(({ Name }) => `bring back service ${Name}`),
    ...plan.Stopped.map((name) => `stop service ${name}, which was created since`),
  ]

  // A renamed service returns to the data of the one that has its place now.
  const renamed = started.flatMap((spec) => {
    const successor = serving.find(
      ({ Spec }) => plan.Stopped.includes(Spec.Name) && sharesWrittenData(Spec, spec),
    )
    return successor ? stepOf(successor, spec, networks) : []
  })
  return { lines, dangers: describeEndangeredData([...steps, ...renamed]) }
}

function sharesWrittenData(...specs: [ServiceSpec, ServiceSpec]): boolean {
  const [one = [], other = []] = specs.map((spec) => classifyMounts(spec).filter(writesData))
  return one.some(({ source }) => other.some((it) => sharesData(it.source, source)))
}

/** Words a change by hand that a rollback would undo. */
export function describeUndoing({
  Name,
  Fields,
  IsRemoved,
}: RollbackPlan['Undone'][number]): string {
  if (IsRemoved) return `${Name} was removed by hand, and would return`
  return Fields.length === 0
    ? `${Name} was created by hand, and would stop`
    : `${listOf(Fields)} of ${Name} ${Fields.length === 1 ? 'was' : 'were'} changed by hand, and would be undone`
}
