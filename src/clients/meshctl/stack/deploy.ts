// `stack deploy`: reads the cluster, plans, stores the release, and watches it.
import { existsSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { withAcceptedWriters } from '#model/volumes/foreign-writers.ts'
import { describePlan, planDeployment, type StackPlan } from '../../compose/stack/plan.ts'
import { describeDefaultRestart } from '../../compose/stack/default-restart.ts'
import type { Stack } from '../../compose/stack/stack.ts'
import { Diagnostics } from '../../compose/syntax/diagnostics.ts'
import type { AccessProposal } from '#model/responses/access.ts'
import { checkChange } from '../access/check.ts'
import type { PinnedImage } from '../image/push.ts'
import { hasRouteLabels, printUrls } from '../output/service-urls.ts'
import { waitOptions, withRouteCheck, type WaitOptions } from '../rollout/wait.ts'
import { FlagValues } from '../flags/flag-values.ts'
import type { Session } from '../session/session.ts'
import { colocateReplicas } from './colocation.ts'
import { withExposedPorts } from './exposed-ports.ts'
import { findPortRisks } from './port-risks.ts'
import { resolveImages } from './resolve-images.ts'
import { watchRollout } from './rollout.ts'
import { submitDeploy, type PlannedDeploy } from './submit.ts'
import { printStoredWarnings } from './stored-warnings.ts'
import { loadStack, orFail } from './stack-files.ts'
import { putData, readServices } from './stack-objects.ts'
import { findSwapRisks } from './swap-risks.ts'
import { withTraefikSiteDefaults } from './traefik-sites.ts'
import { validatePlan } from './validate-plan.ts'
import { describeAnonymous } from '../../compose/stack/deploy-notes.ts'

/** One run of the command: its flags, and the stack as its files define it. */
interface DeployRequest {
  readonly session: Session
  readonly flags: FlagValues
  readonly wait: WaitOptions
  readonly prunes: boolean
  readonly isDryRun: boolean
  readonly loaded: Awaited<ReturnType<typeof loadStack>>
}

/** `stack deploy`. */
export async function deployStack(
  session: Session,
  name: string | undefined,
  options: object,
): Promise<void> {
  const { io, client } = session
  const flags = new FlagValues(options, io.env)
  const wait = waitOptions(withRouteCheck(options))
  const prunes = flags.isOn('prune') === true
  const isDryRun = flags.isOn('dry-run') === true

  const loaded = await loadStack(session, name, flags)
  const request = { session, flags, wait, prunes, isDryRun, loaded }
  const ticket = isDryRun ? null : await client.call('GET /mesh/releases/{}/ticket', loaded.name)
  if (name === undefined && !wait.isQuiet) {
    io.err(
      `The stack is named ${loaded.name}, as in Compose. To choose a name, add it to the command.\n`,
    )
  }
  await warnOfLocalMounts(session, loaded, flags)
  if (!isDryRun && loaded.builds.length > 0) await checkBeforeBuild(request)

  // Show the plan, and stop at its risks.
  const planned = await planDeploy(request, await buildImages(request))
  const { stack, state, plan } = planned
  const mountLines = [...loaded.mounts.lines, ...describeAnonymous(stack, state.services)]
  const hasChanges = printPlan(request, plan, mountLines)
  const risks = [
    ...loaded.mounts.risks,
    ...(await findSwapRisks(session, stack.name, plan, state.services, { prunes })),
    ...(await findPortRisks(session, stack, plan, state)),
  ]
  const style = { listsOn: 'out', risks } as const
  const goesOn = await checkChange(session, proposalOf(plan, prunes), options, style)
  if (!goesOn || ticket === null) return

  const submission = {
    ticket,
    prunes,
    acceptedRisks: wait.acceptedRisks ?? [],
    mounts: loaded.mounts,
  }
  const stored = await submitDeploy(session, planned, submission)
  printStoredWarnings(session, stack, stored)
  if (stored.Number !== null && !wait.isQuiet) io.out(`deploying release ${stored.Number}\n`)
  if (flags.isOn('detach') === true) return

  const names = stack.services.map(({ spec }) => spec.Name)
  const rollBack = async (data: boolean): Promise<void> => {
    const { rollBackStack } = await import('./rollback.ts')
    const { isQuiet: quiet, acceptedRisks: accept = [] } = wait
    await rollBackStack(session, stack.name, { data, yes: true, quiet, accept })
  }
  const rollout = { stack: stack.name, number: stored.Number, names, isRollback: false, rollBack }
  const { waits } = await watchRollout(session, rollout, wait)
  if (wait.isQuiet) return

  io.out(`stack ${stack.name} converged\n`)
  const deployed = waits.flatMap(({ state: last }) =>
    last === null ? [] : { service: last.service, tasks: last.convergence.progress.tasks },
  )
  await printUrls(session, deployed, await client.call('GET /nodes'))

  // The nodes have found the images' `VOLUME`s only now.
  const services = deployed.map(({ service }) => service)
  for (const line of hasChanges ? describeAnonymous(stack, state.services, services) : []) {
    if (!mountLines.includes(line)) io.out(`${line}\n`)
  }
}

async function readState(session: Session, loaded: DeployRequest['loaded']) {
  const [services, networks, data, { Role }] = await Promise.all([
    readServices(session, loaded),
    session.client.call('GET /networks'),
    putData(session, loaded, { isDryRun: true }),
    session.client.call('GET /mesh/whoami'),
  ])
  return { services, networks, data, isConfined: Role === 'releaser' }
}

/** Stops at the errors of a plan that no image can change, such as a missing external network. */
async function checkBeforeBuild({ session, loaded, prunes }: DeployRequest): Promise<void> {
  const diagnostics = new Diagnostics()
  const plan = planDeployment(loaded, await readState(session, loaded), { prunes }, diagnostics)
  if (diagnostics.hasErrors) orFail(session.io, diagnostics, plan)
}

/** Builds and pushes the images of `--build`. A dry run only names them. */
async function buildImages({
  session,
  loaded: { builds },
  wait,
  isDryRun,
}: DeployRequest): Promise<ReadonlyMap<string, PinnedImage>> {
  if (!isDryRun && builds.length > 0) {
    return (await import('./build.ts')).buildAndPush(session, builds, wait)
  }
  for (const { image } of builds) {
    session.io.out(`build and push ${image}; the plan lacks the updates that this may cause\n`)
  }
  return new Map()
}

/** Reads the cluster, pins the images, and makes a plan that the API accepts. */
async function planDeploy(
  { session, flags, wait, prunes, isDryRun, loaded }: DeployRequest,
  built: ReadonlyMap<string, PinnedImage>,
): Promise<PlannedDeploy> {
  const { io } = session
  const state = await readState(session, loaded)
  const { services, isConfined } = state
  const { stack: pinned, registryAuths } = await resolveImages(
    session,
    loaded,
    services,
    flags,
    built,
  )

  const diagnostics = new Diagnostics()
  const routed = await withExposedPorts(session, pinned, isDryRun, diagnostics)
  const placed = await colocateReplicas(session, routed, state)
  const stack = withWriters(await withTraefikSiteDefaults(session, placed), wait.acceptedRisks)
  const plan = orFail(io, diagnostics, planDeployment(stack, state, { prunes }, diagnostics))
  await validatePlan(session, plan, { prunes, isConfined })
  return { stack, state, plan, registryAuths }
}

/** Prints a plan with its notes, and returns whether it changes anything. */
function printPlan(
  { session: { io }, wait, prunes, isDryRun }: DeployRequest,
  plan: StackPlan,
  mountLines: readonly string[],
): boolean {
  for (const { Spec } of prunes ? [] : plan.orphans.filter(({ Inactive }) => !Inactive)) {
    const effect = hasRouteLabels({ Spec })
      ? ', but it keeps its routes and still serves their requests'
      : ''
    io.err(`warning: the files no longer define ${Spec.Name}${effect}; --prune removes it\n`)
  }

  const lines = describePlan(plan, { prunes })
  const shown = lines.length > 0 ? [...mountLines, ...lines] : ['no changes']
  if (isDryRun || !wait.isQuiet) io.out(`${shown.join('\n')}\n`)
  const restartNote = describeDefaultRestart(plan.services)
  if (restartNote !== null) io[wait.isQuiet ? 'err' : 'out'](`${restartNote}\n`)
  return lines.length > 0
}

const withWriters = (stack: Stack, accepted: readonly string[] | undefined): Stack => ({
  ...stack,
  services: stack.services.map((it) => ({ ...it, spec: withAcceptedWriters(it.spec, accepted) })),
})

/** Reduces a plan to the parts that decide access. */
const proposalOf = (
  { services, orphans, networks }: StackPlan,
  prunes: boolean,
): AccessProposal => ({
  Services: services.map(({ spec }) => spec),
  RemovedServices: prunes ? orphans.map(({ Spec }) => Spec.Name) : [],
  NewNetworks: networks.map(({ name, spec }) => ({
    Name: name,
    Attachable: spec?.Attachable === true,
  })),
})

/** Warns of absolute bind mounts from the project's or the user's folder, if they are missing or the daemon is on another machine. */
async function warnOfLocalMounts(
  { client, io }: Session,
  { services, isSwarmCompatible }: Stack,
  flags: FlagValues,
): Promise<void> {
  const isLocal = (await client.http.address()).kind === 'unix'
  const files = flags.texts('compose-file')?.flatMap((list) => list.split(',')) ?? []
  const folders = ['.', io.env['HOME'] ?? '.', ...files.map(dirname)].map((it) => `${resolve(it)}/`)

  for (const { spec, written } of services) {
    for (const { Type, Source = '', BindOptions } of spec.TaskTemplate.ContainerSpec.Mounts ?? []) {
      const isPlanned = written.volumes?.some((it) => it.isRelative && it.source === Source)
      if (isPlanned && !isSwarmCompatible) continue
      if (Type !== 'bind' || !folders.some((folder) => `${Source}/`.startsWith(folder))) continue
      if (isLocal && (existsSync(Source) || BindOptions?.CreateMountpoint)) continue
      const fact = isLocal ? 'is not created' : 'is not copied from this computer'
      io.err(
        `warning: ${spec.Name}: ${Source} ${fact}, and must exist on the nodes; put such files into \`configs:\` or the image\n`,
      )
    }
  }
}
