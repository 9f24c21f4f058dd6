// Sends a deploy to the cluster: first its networks, secrets and configs, and then its release in one request.
import { hash } from 'node:crypto'
import { retryWhile } from '#mesh/base/backoff.ts'
import type { StackTicket } from '#model/cluster/stack-ticket.ts'
import { withDeployNotes } from '#model/deploy-notes.ts'
import type { ApiService } from '#model/responses/objects.ts'
import type { DeployRequest, RequestedService, StoredRelease } from '#model/responses/releases.ts'
import { refusalOf, retryOutOfSequence } from '../../api-client/client-error.ts'
import { notesOf } from '../../compose/stack/deploy-notes.ts'
import { replacesTasks } from '../../compose/stack/early-stops.ts'
import {
  planDeployment,
  type DeployedData,
  type DeployedState,
  type ServiceStep,
  type StackPlan,
} from '../../compose/stack/plan.ts'
import type { Stack } from '../../compose/stack/stack.ts'
import { Diagnostics } from '../../compose/syntax/diagnostics.ts'
import { printWarnings, type Session } from '../session/session.ts'
import { createMissingFolders, uploadCopies } from './project-mounts.ts'
import { restorePointRisk } from './restore-point-lines.ts'
import type { loadStack } from './stack-files.ts'
import { createNetworks, putData, readServices } from './stack-objects.ts'

/** A plan, with the stack whose images are pinned, and the state of the cluster that it was made for. */
export interface PlannedDeploy {
  readonly stack: Stack
  readonly state: Omit<DeployedState, 'services'> & { readonly services: readonly ApiService[] }
  readonly plan: StackPlan
  /** The `X-Registry-Auth` value of each service, by its name. */
  readonly registryAuths: ReadonlyMap<string, string | null>
}

/** What a deploy's flags and files add to its plan. */
interface Submission {
  readonly ticket: StackTicket
  readonly prunes: boolean
  readonly acceptedRisks: readonly string[]
  readonly mounts: Awaited<ReturnType<typeof loadStack>>['mounts']
}

/** Each attempt follows a change of the stack by somebody else. */
const maxAttempts = 20

const isOutdated = (error: unknown): boolean => refusalOf(error)?.code === 'api/outdated-plan'

/** Stores the release of a plan. If the stack has changed since that was made, it plans again. */
export async function submitDeploy(
  session: Session,
  planned: PlannedDeploy,
  submission: Submission,
): Promise<StoredRelease> {
  const { stack, plan, registryAuths } = planned
  createMissingFolders(submission.mounts)
  await createNetworks(session, plan)

  let known: PlannedDeploy['state'] | null = planned.state
  return retryWhile(isOutdated, maxAttempts, async () => {
    const state = known ?? (await readAgain(session, planned))
    known = null

    // The second plan has the ids of the versions that were just created.
    await uploadCopies(session, submission.mounts, state.data)
    const data = await stageData(session, stack, state.data)
    const final = planDeployment(stack, { ...state, data }, submission, new Diagnostics())

    await renewCredentials(session, final.services, registryAuths)
    const body = requestOf({ ...planned, state, plan: final }, submission)
    return session.client.call('POST /mesh/releases/{}', stack.name, { body })
  })
}

async function readAgain(
  session: Session,
  { stack, state }: PlannedDeploy,
): Promise<PlannedDeploy['state']> {
  const [services, networks, data] = await Promise.all([
    readServices(session, stack),
    session.client.call('GET /networks'),
    putData(session, stack, { isDryRun: true }),
  ])
  return { ...state, services, networks, data }
}

/** Stores the secrets and configs that differ, and returns all. */
async function stageData(
  session: Session,
  stack: Stack,
  known: readonly DeployedData[],
): Promise<DeployedData[]> {
  const changed = stack.data.filter(({ kind, name }) =>
    known.some((each) => each.kind === kind && each.name === name && each.outcome !== 'unchanged'),
  )
  return [
    ...known.filter(({ outcome }) => outcome === 'unchanged'),
    ...(await putData(session, { ...stack, data: changed }, { isDryRun: false })),
  ]
}

/** Gives the unchanged services today's credentials. Those expire, and deploying again is the usual way to renew them. */
async function renewCredentials(
  session: Session,
  steps: readonly ServiceStep[],
  registryAuths: PlannedDeploy['registryAuths'],
): Promise<void> {
  for (const { id, spec, action } of steps) {
    const registryAuth = registryAuths.get(spec.Name) ?? null
    if (action !== 'keep' || registryAuth === null) continue
    const result = await retryOutOfSequence(() =>
      session.client.call('POST /services/{}/registry-auth', id, { registryAuth }),
    )
    printWarnings(session, result)
  }
}

/** What a request notes about the project's mounts. */
type MountNotes = Pick<Submission['mounts'], 'nodes' | 'folders'>

/** Builds the request for a plan whose secrets and configs are stored. */
export function requestOf(
  { stack, state, plan, registryAuths }: PlannedDeploy,
  {
    ticket,
    prunes,
    acceptedRisks,
    mounts,
  }: Omit<Submission, 'mounts'> & { readonly mounts: MountNotes },
): DeployRequest {
  const versions = new Map(
    state.services.map(({ Spec, SpecVersion }) => [Spec.Name, SpecVersion.Index]),
  )
  const Services = plan.services.map((step): RequestedService => {
    const { spec, action, dependencies: Dependencies, written, stopsBefore: StopsBefore } = step
    const notes = { ...notesOf(stack, step, mounts.nodes), folders: mounts.folders.get(spec.Name) }
    const RegistryAuth = registryAuths.get(spec.Name)
    return {
      Name: spec.Name,
      Dependencies,
      SpecVersion: versions.get(spec.Name) ?? 0,
      ...(action !== 'keep' && {
        Spec: withDeployNotes(spec, notes),
        ...(RegistryAuth && { RegistryAuth }),
      }),
      ...(written.deploy?.update_config?.failure_action && { HasFailureAction: true }),
      ...(StopsBefore && { StopsBefore }),
    }
  })

  // A new service may get the data of a pruned one.
  const Pruned = prunes ? plan.orphans.map(({ Spec }) => Spec.Name) : []
  const runsNewCode = (step: ServiceStep): boolean =>
    replacesTasks(step) ||
    (step.isAwaited && step.action !== 'keep') ||
    (step.action === 'create' && Pruned.length > 0)
  const isOptional = acceptedRisks.includes(restorePointRisk(stack.name))

  const files = [...stack.services, ...stack.data].map(({ spec }) => spec)
  const order = stack.services.map(({ dependencies }) => dependencies)
  return {
    ...ticket,
    Digest: hash(
      'sha256',
      JSON.stringify([files, order, prunes, isOptional, stack.isSwarmCompatible]),
    ),
    ...(stack.isSwarmCompatible && { FollowsSwarm: true }),
    ...(plan.services.some(runsNewCode) && { RestorePoint: isOptional ? 'optional' : 'required' }),
    Services,
    Pruned,
    Staged: plan.data.flatMap(({ kind: Kind, id: ID, outcome }) =>
      outcome === 'rotated' ? { Kind, ID } : [],
    ),
  }
}
