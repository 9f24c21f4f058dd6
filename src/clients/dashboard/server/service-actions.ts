// The changes that a browser can make to a service, and the plans that it must confirm first.
import { hash } from 'node:crypto'
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import { hideRuleValues } from '#model/edge/rule-values.ts'
import { isJob, runsOnChange } from '#model/jobs/job.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import { scaleLabel, trafficSettingsOf } from '#model/labels/traffic-labels.ts'
import type { AccessProposal } from '#model/responses/access.ts'
import type { ApiService, WriteResult } from '#model/responses/objects.ts'
import type { RollbackPlan } from '#model/responses/releases.ts'
import type { RestorePointReport } from '#model/responses/restore-points.ts'
import { withReplicas, withStopped } from '#model/service.ts'
import { describeSpecChange, specChanges } from '#model/spec-changes.ts'
import { refusalOf, retryOutOfSequence } from '../../api-client/client-error.ts'
import type { MeshClient } from '../../api-client/mesh-client.ts'
import {
  describeOmitted,
  offerDataRollback,
  readRestorePoint,
} from '../../api-client/restore-point.ts'
import {
  changesNoCode,
  describeEndangeredData,
  describeStackRollback,
  describeTarget,
  describeUndoing,
  planServiceRollback,
} from '../../compose/stack/rollback-plan.ts'
import { refusal } from './messages.ts'

/** What an action would do, in the words of `meshctl`. */
export interface ActionPlan {
  /** Stands for the service's spec and the risks. The action is performed only while they stay the same. */
  readonly ID: string
  /** The stack that a rollback returns as a whole. */
  readonly Stack?: string
  /** The settings that change, and the ways that open or close. */
  readonly Changes: readonly string[]
  readonly Warnings: readonly string[]
  /** The possible losses, for which `meshctl` needs `--accept`. */
  readonly Risks: readonly string[]
  /** The command that returns the data too, with the age of the restore point. */
  readonly RestorePoint?: string
}

/** The warnings of an action that was performed, or else the plan that must be confirmed. */
export type ActionResult = WriteResult | { readonly Plan: ActionPlan }

/** The body of a request, as the browser has sent it. `Confirmed` is the id of a plan. */
type ActionFields = Readonly<Partial<Record<'Replicas' | 'Confirmed', unknown>>>

type ServiceAction = (
  client: MeshClient,
  service: ApiService,
  fields: ActionFields,
) => Promise<ActionResult>

const noWarnings: WriteResult = { Warnings: null }

const serviceActions = {
  start,
  scale,
  restart,
  run,
  rollback: rollBack,
  wake: (client, { ID }) => client.call('POST /services/{}/wake', ID),
  promote: (client, { ID }) =>
    client.call('POST /services/{}/promote', ID, { query: { full: 'false' } }),
} satisfies Record<string, ServiceAction>

export type ActionName = keyof typeof serviceActions
export const actionNames = Object.keys(serviceActions)

/**
 * Performs an action, unless it has a plan that `fields` do not confirm. The daemon checks the user's
 * role, and records the write in its audit log.
 *
 * @throws ClientError 409 if the action would have no effect, or the error of a call.
 */
export const performAction = (
  client: MeshClient,
  reference: string,
  name: ActionName,
  fields: ActionFields,
): Promise<ActionResult> =>
  retryOutOfSequence(async () =>
    serviceActions[name](client, await client.call('GET /services/{}', reference), fields),
  )

const conflict = ({ Name }: ServiceSpec, verb: string, why: string) =>
  refusal(409, 'conflict', `service ${Name} cannot be ${verb}`, why)

const replicasOf = ({ Mode }: ServiceSpec): number | undefined => Mode?.Replicated?.Replicas

function refuseIfStopped(spec: ServiceSpec, verb: string): void {
  if (isStopped(spec.Labels)) throw conflict(spec, verb, 'it is stopped')
}

async function start(client: MeshClient, { ID, Version, Spec }: ApiService): Promise<WriteResult> {
  if (!isStopped(Spec.Labels)) throw conflict(Spec, 'started', 'it is not stopped')
  const spec = withStopped(Spec, false)
  const { Warnings } = await client.updateService(ID, Version.Index, { spec })
  const idle =
    replicasOf(Spec) === 0 ? ['it has 0 replicas, so no task starts until you scale it'] : []
  return { Warnings: [...(Warnings ?? []), ...idle] }
}

function restart(client: MeshClient, { ID, Version, Spec }: ApiService): Promise<WriteResult> {
  refuseIfStopped(Spec, 'restarted')
  if (replicasOf(Spec) === 0) throw conflict(Spec, 'restarted', 'it has no tasks')
  return client.restartService(ID, Version.Index, Spec)
}

async function run(client: MeshClient, { ID, Spec }: ApiService): Promise<WriteResult> {
  refuseIfStopped(Spec, 'run')
  await client.call('POST /services/{}/run', ID)
  return noWarnings
}

async function scale(
  client: MeshClient,
  service: ApiService,
  { Replicas, Confirmed }: ActionFields,
): Promise<ActionResult> {
  const { ID, Version, Spec } = service
  if (typeof Replicas !== 'number' || !Number.isSafeInteger(Replicas) || Replicas < 0) {
    throw refusal(400, 'bad-request', 'the number of replicas must be a whole number, 0 or more')
  }
  const spec = withReplicas(Spec, Replicas)
  if (spec === null) {
    throw conflict(Spec, 'scaled', 'it is a global service, which runs one task on each node')
  }
  refuseIfStopped(Spec, 'scaled')

  // A write that changes no count would only replace the target of a rollback.
  const current = replicasOf(Spec)
  if (Replicas === current) return noWarnings
  if (current !== 0 && Replicas > 0 && trafficSettingsOf(Spec.Labels ?? {}).scale !== null) {
    throw conflict(Spec, 'scaled', `the label ${scaleLabel} chooses its replicas`)
  }

  const Plan = await checkProposal(client, [ID, service.SpecVersion], { Services: [spec] })
  if (Plan.Risks.length > 0 && Confirmed !== Plan.ID) return { Plan }
  return client.updateService(ID, Version.Index, { spec })
}

/** Rolls back the stack of a service, or the service alone if it has no stack with an earlier release. */
async function rollBack(
  client: MeshClient,
  service: ApiService,
  fields: ActionFields,
): Promise<ActionResult> {
  const stack = service.Spec.Labels?.[namespaceLabel]
  const plan = stack ? await readStackPlan(client, stack) : null
  return stack && plan
    ? rollBackStack(client, stack, plan, fields)
    : rollBackService(client, service, fields)
}

const readStackPlan = (client: MeshClient, stack: string): Promise<RollbackPlan | null> =>
  client.call('GET /mesh/releases/{}/rollback', stack).catch((error: unknown) => {
    if (refusalOf(error)?.code === 'api/no-earlier-release') return null
    throw error
  })

async function rollBackStack(
  client: MeshClient,
  stack: string,
  plan: RollbackPlan,
  { Confirmed }: ActionFields,
): Promise<ActionResult> {
  const { Newest, Specs, Stopped, Undone, Paused, RestorePoint, DataCommand } = plan
  if (changesNoCode(plan)) {
    throw refusal(409, 'conflict', `stack ${stack} already runs ${describeTarget(plan)}`)
  }

  const services = await client.services({ label: [`${namespaceLabel}=${stack}`] })
  const versions = services.map(({ ID, SpecVersion }) => `${ID} ${JSON.stringify(SpecVersion)}`)
  const basis = [stack, Newest, versions.sort(), Undone, Paused]
  const checked = await checkProposal(client, basis, { Services: Specs, RemovedServices: Stopped })
  if (Confirmed === checked.ID) {
    await client.call('POST /mesh/releases/{}/rollback', stack, { body: { Newest } })
    return noWarnings
  }

  const { lines, dangers } = describeStackRollback(
    plan,
    services,
    await client.call('GET /networks'),
  )
  const { omitted, ...offer } = offerData(RestorePoint ?? null, DataCommand)
  const Plan: ActionPlan = {
    ID: checked.ID,
    Stack: stack,
    Changes: [...lines, ...checked.Changes],
    Warnings: [...dangers, ...omitted, ...checked.Warnings],
    Risks: [
      ...Paused.map(
        ({ Name, Obstacle }) => `${Name} did not go back by itself, because ${Obstacle}`,
      ),
      ...Undone.map(describeUndoing),
      ...checked.Risks,
    ],
    ...offer,
  }
  return { Plan }
}

/** Offers the command that returns the data too, and lists the data that it would not return. */
function offerData(
  point: RestorePointReport | null,
  command: string | undefined,
): Pick<ActionPlan, 'RestorePoint'> & { readonly omitted: string[] } {
  const offer = command === undefined ? null : offerDataRollback(point, command)
  return point && offer ? { RestorePoint: offer, omitted: describeOmitted(point) } : { omitted: [] }
}

async function rollBackService(
  client: MeshClient,
  service: ApiService,
  { Confirmed }: ActionFields,
): Promise<ActionResult> {
  const { ID, Version, Spec, PreviousSpec } = service
  if (PreviousSpec === undefined) throw conflict(Spec, 'rolled back', 'it has no earlier version')
  const basis = [ID, service.SpecVersion]
  const checked = await checkProposal(client, basis, { RolledBackServices: [Spec.Name] })
  if (Confirmed === checked.ID) {
    return client.rollBackService(ID, Version.Index, Spec, { isPreviewed: true })
  }

  const step = planServiceRollback(service, await client.call('GET /networks'))
  const point = await readRestorePoint({ client }, service.ID)
  // The restore point may be that of an earlier update than the one that this rollback undoes.
  const isOfTarget = specChanges(point?.Specs[0] ?? Spec, step.target).length === 0
  const command = isOfTarget ? `meshctl service rollback --data ${Spec.Name}` : undefined
  const { omitted, ...offer } = offerData(point, command)
  const runsJob = runsOnChange(step.target, Spec) && !isStopped(Spec.Labels)
  const rerun = runsJob ? ['the earlier version of the job runs at once'] : []
  // A restart is no setting, so the changes do not show it.
  const isBeforeRestart =
    (step.target.TaskTemplate.ForceUpdate ?? 0) !== (Spec.TaskTemplate.ForceUpdate ?? 0)
  const replacement =
    isBeforeRestart && !isJob(Spec.Mode)
      ? ['every task is replaced, because the service was restarted since']
      : []
  const Plan: ActionPlan = {
    ...checked,
    Changes: [...step.changes.map(describeSpecChange), ...checked.Changes],
    Warnings: [
      ...rerun,
      ...replacement,
      ...describeEndangeredData([step]),
      ...omitted,
      ...checked.Warnings,
    ],
    ...offer,
  }
  return { Plan }
}

/**
 * Asks what a change would open, close and risk, as `meshctl` does before it writes.
 *
 * @param basis - Identifies the state for which the plan is made.
 */
async function checkProposal(
  client: MeshClient,
  basis: readonly unknown[],
  body: AccessProposal,
): Promise<ActionPlan> {
  const { Changes, Warnings, Risks } = await client.call('POST /mesh/access/validate', { body })
  const risks = Risks.map(({ Text, Remedy }) => (Remedy ? `${Text}; ${Remedy}` : Text))
  return {
    ID: hash('sha256', JSON.stringify([basis, body, Risks.map((it) => it.ID)])),
    Changes: Changes.map(({ Text }) => hideRuleValues(Text)),
    Warnings: Warnings.map(hideRuleValues),
    Risks: risks.map(hideRuleValues),
  }
}
