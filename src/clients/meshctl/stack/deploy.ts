// `stack deploy`: reads the cluster, plans, and applies the plan.
import { existsSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { withAcceptedWriters } from '#model/volumes/foreign-writers.ts'
import { nullIfNotFound, refusalOf } from '../../api-client/client-error.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { namespaceLabel } from '#model/service.ts'
import {
  describePlan,
  planDeployment,
  type DeployedData,
  type DeployedState,
  type StackPlan,
} from '../../compose/stack/plan.ts'
import { describeDefaultRestart } from '../../compose/stack/default-restart.ts'
import type { Stack, StackData } from '../../compose/stack/stack.ts'
import { Diagnostics } from '../../compose/syntax/diagnostics.ts'
import { lastDeployOf, withDeployNumber } from '#model/deploy-mark.ts'
import type { AccessProposal } from '#model/responses/access.ts'
import { checkChange } from '../access/check.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { PinnedImage } from '../image/push.ts'
import { hasRouteLabels } from '../output/service-urls.ts'
import { waitOptions, withRouteCheck } from '../rollout/wait.ts'
import { FlagValues } from '../flags/flag-values.ts'
import { inStopOrder, waitForDependents } from '../service/stop-order.ts'
import type { Session } from '../session/session.ts'
import { withExposedPorts } from './exposed-ports.ts'
import { findPortRisks } from './port-risks.ts'
import { resolveImages } from './resolve-images.ts'
import { rollOut } from './rollout.ts'
import { loadStack, orFail } from './stack-files.ts'
import { drawTicket, redeemTicket } from './ticket.ts'
import { withTraefikSiteDefaults } from './traefik-sites.ts'
import { validatePlan } from './validate-plan.ts'
import { withDeployNotes } from '#model/deploy-notes.ts'
import { describeAnonymous, notesOf } from '../../compose/stack/deploy-notes.ts'
import { createMissingFolders } from './project-mounts.ts'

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

  const { builds, mounts, ...loaded } = await loadStack(session, name, flags)
  const ticket = isDryRun ? null : await drawTicket(session, loaded.name)
  if (name === undefined && !wait.isQuiet) {
    io.err(
      `The stack is named ${loaded.name}, as in Compose. To choose a name, add it to the command.\n`,
    )
  }
  await warnOfLocalMounts(session, loaded, flags)
  if (isDryRun) {
    for (const { image } of builds) {
      io.out(`build and push ${image}; the plan lacks the updates that this may cause\n`)
    }
  }
  const built =
    isDryRun || builds.length === 0
      ? new Map<string, PinnedImage>()
      : await (await import('./build.ts')).buildAndPush(session, builds, wait)

  // Read the cluster, and pin the images.
  const [services, networks, data, { Role }] = await Promise.all([
    readServices(session, loaded),
    client.call('GET /networks'),
    putData(session, loaded, { isDryRun: true }),
    client.call('GET /mesh/whoami'),
  ])
  const { stack: pinned, registryAuths } = await resolveImages(
    session,
    loaded,
    services,
    flags,
    built,
  )

  const isConfined = Role === 'releaser'
  const state: DeployedState = { services, networks, data, isConfined }
  const diagnostics = new Diagnostics()
  const routed = await withExposedPorts(session, pinned, isDryRun, diagnostics)
  const stack = withWriters(await withTraefikSiteDefaults(session, routed), wait.acceptedRisks)
  const plan = orFail(io, diagnostics, planDeployment(stack, state, { prunes }, diagnostics))
  await validatePlan(session, plan, { prunes, isConfined })

  if (!prunes) {
    for (const { Spec } of plan.orphans) {
      const effect = hasRouteLabels({ Spec })
        ? ', but it keeps its routes and still serves their requests'
        : ''
      io.err(`warning: the files no longer define ${Spec.Name}${effect}; --prune removes it\n`)
    }
  }

  const lines = describePlan(plan, { prunes })
  const mountLines = [...mounts.lines, ...describeAnonymous(stack, services)]
  const shown = lines.length > 0 ? [...mountLines, ...lines] : ['no changes']
  if (isDryRun || !wait.isQuiet) io.out(`${shown.join('\n')}\n`)
  const restartNote = describeDefaultRestart(plan.services)
  if (restartNote !== null) io[wait.isQuiet ? 'err' : 'out'](`${restartNote}\n`)
  const risks = [...mounts.risks, ...(await findPortRisks(session, stack, plan, state))]
  const style = { listsOn: 'out', risks } as const
  if (!(await checkChange(session, proposalOf(plan, prunes), options, style))) return

  // No older deploy can write from here on. What one has written until now is not in the plan.
  const { Token: fence, IsContended } = await redeemTicket(session, ticket, stack)
  const current = IsContended ? await readServices(session, loaded) : services
  const known = IsContended ? await putData(session, loaded, { isDryRun: true }) : data
  const members = current.filter(({ Spec }) => Spec.Labels?.[namespaceLabel] === loaded.name)
  const lastDeploy = lastDeployOf(members)

  createMissingFolders(mounts)
  await prepare(session, plan, { prunes, fence })
  const changed = stack.data.filter(({ kind, name }) =>
    known.some((each) => each.kind === kind && each.name === name && each.outcome !== 'unchanged'),
  )
  const stored = [
    ...known.filter(({ outcome }) => outcome === 'unchanged'),
    ...(await putData(session, { ...stack, data: changed }, { isDryRun: false, fence })),
  ]

  // The second plan has the ids of the versions that were just created.
  const final = planDeployment(
    stack,
    { ...state, services: current, data: stored },
    { prunes },
    new Diagnostics(),
  )
  const steps = final.services.map((it) => ({
    ...it,
    spec: withDeployNumber(
      withDeployNotes(it.spec, notesOf(stack, it, mounts.nodes)),
      lastDeploy + 1,
    ),
  }))
  const isDetached = flags.isOn('detach') === true
  await rollOut(session, stack.name, steps, {
    ...wait,
    isDetached,
    isSwarmCompatible: stack.isSwarmCompatible,
    registryAuths,
    fence,
  })

  // The nodes have found the images' `VOLUME`s only now.
  if (isDetached || wait.isQuiet || lines.length === 0) return
  const deployed = await client.services({ label: [`${namespaceLabel}=${stack.name}`] })
  for (const line of describeAnonymous(stack, deployed)) {
    if (!mountLines.includes(line)) io.out(`${line}\n`)
  }
}

const withWriters = (stack: Stack, accepted: readonly string[] | undefined): Stack => ({
  ...stack,
  services: stack.services.map((it) => ({ ...it, spec: withAcceptedWriters(it.spec, accepted) })),
})

/** Reads the services that a plan needs. All services are a large response, which only the check of ports needs. */
async function readServices({ client }: Session, stack: Stack): Promise<ApiService[]> {
  const specs = stack.services.map(({ spec }) => spec)
  if (specs.some(({ EndpointSpec }) => EndpointSpec?.Ports?.length)) return client.services()

  // A service outside the stack may have the name of one of the stack's services.
  const lists = await Promise.all([
    client.services({ label: [`${namespaceLabel}=${stack.name}`] }),
    client.services({ name: [`${stack.name}_`] }),
  ])
  return [...new Map(lists.flat().map((service) => [service.ID, service])).values()]
}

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

/**
 * Removes the plan's orphaned services if `prunes` is set, and creates its networks. The services
 * go first, because their ports may now belong to other services.
 */
async function prepare(
  session: Session,
  plan: StackPlan,
  { prunes, fence }: { readonly prunes: boolean; readonly fence: string | undefined },
): Promise<void> {
  const { client, io } = session
  const removed = prunes ? plan.orphans : []
  for (const service of inStopOrder(removed)) {
    await waitForDependents(session, service, removed)
    await client.call('DELETE /services/{}', service.ID, { query: { fence } })
  }
  for (const { spec } of plan.networks) {
    if (spec === null) continue
    try {
      const { Warning } = await client.createNetwork({ ...spec, Driver: 'overlay' })
      if (Warning) io.err(`warning: ${spec.Name}: ${Warning}\n`)
    } catch (error) {
      // An overlapping deploy may have created the network since the plan was made.
      if (refusalOf(error)?.status !== 409) throw error
      const existing = await client.call('GET /networks/{}', spec.Name).catch(nullIfNotFound)
      if (existing?.Scope !== 'swarm' || existing.Internal !== Boolean(spec.Internal)) throw error
    }
  }
}

/** Stores the secrets and configs. Services outside the stack that use one are updated too. */
async function putData(
  { client, io }: Session,
  stack: Stack,
  { isDryRun, fence }: { readonly isDryRun: boolean; readonly fence?: string | undefined },
): Promise<DeployedData[]> {
  const skipServices = stack.services.map(({ spec }) => spec.Name)
  const put = async ({ kind, name, spec }: StackData): Promise<DeployedData[]> => {
    if (spec === null) {
      const found = await client.call(`GET /${kind}s/{}`, name).catch(nullIfNotFound)
      // A name can also be the prefix of another object's id.
      if (found?.Spec.Name.toLowerCase() !== name.toLowerCase()) return []
      return [{ kind, name, storedName: found.Spec.Name, id: found.ID, outcome: 'unchanged' }]
    }

    const result = await client.call(`POST /mesh/${kind}s/put`, {
      query: { fence },
      body: { Spec: spec, DryRun: isDryRun, SkipServices: skipServices },
    })
    const former =
      isDryRun && result.Outcome === 'rotated' ? await client.call(`GET /${kind}s/{}`, name) : null
    const isForeign = former !== null && former.Spec.Labels?.[namespaceLabel] !== stack.name

    const isAnnounced = isDryRun && !isForeign && result.Outcome !== 'unchanged'
    if (isAnnounced) {
      for (const service of result.Services) {
        io.err(`warning: ${service} also uses the ${kind} ${name}, and gets its new version\n`)
      }
    }
    if (!isDryRun) {
      for (const warning of result.Warnings ?? []) io.err(`warning: ${warning}\n`)
    }
    if (result.Errors.length > 0) {
      const what = `some services did not get the new version of the ${kind} ${name}`
      throw new CommandError(exitCodes.error, { what, why: result.Errors.join('; ') })
    }
    return [
      { kind, name, storedName: result.Name, id: result.ID, outcome: result.Outcome, isForeign },
    ]
  }

  const results: DeployedData[] = []
  for (const entry of stack.data) results.push(...(await put(entry)))
  return results
}
