// `meshctl edge import --switch` and `--back`.
import { isLoopbackIp } from '#mesh/base/ip-address.ts'
import { mergeConcerns, type Plan } from '../migration/plan.ts'
import { firewallConcerns } from '../migration/reachability.ts'
import { approvePlan, printPlan, runSteps, type PlanFlags } from '../migration/run-plan.ts'
import { SiteCheck, type SiteCheckOptions } from '../migration/site-check.ts'
import { describeSite, type SiteList } from '../migration/sites.ts'
import { chooseVantage } from '../migration/vantage.ts'
import type { EdgeSettings, TraefikSwitch } from '#model/edge/settings.ts'
import type { AccessPreview } from '#model/responses/access.ts'
import type { ApiRouter } from '#model/responses/extensions.ts'
import type { ApiNode } from '#model/responses/objects.ts'
import { ownAddresses } from '#platform/runtime/own-network.ts'
import { CommandError, exitCodes, toCommandError } from '../session/command-error.ts'
import { confirm, nodeName } from '../session/session.ts'
import { readComposeEdits } from './compose-edits.ts'
import { getFromEngine } from './find-traefik.ts'
import { findHostTargets, type HostTarget } from './host-targets.ts'
import { causeOf, findLostRoutes, previewImport, type ImportFacts } from './import-facts.ts'
import { storedFormOf } from './import-plan.ts'
import { printImportPreview, printWatcherAdvice, type ImportContext } from './import-settings.ts'
import { warnOfLostRenewals } from './renewal-warning.ts'
import { routerNameOf, siteNamesOf, sitesOfRouters } from './route-sites.ts'
import { planReturn, planSwitch, type SwitchFacts, type SwitchPlan } from './switch-plan.ts'
import type { SwitchContext } from './switch-steps.ts'
import { describeNewAddresses } from './traefik-callers.ts'
import { readContainer, readPeers, type TraefikContainer } from './traefik-container.ts'

/** The flags of a switch in either direction. */
export interface SwitchFlags extends PlanFlags {
  readonly timeoutMs: number
}

/** A switch as the cluster has previewed it. */
interface PreviewedSwitch extends SwitchPlan {
  readonly facts: SwitchFacts
  readonly preview: AccessPreview
  /** All steps, with the concerns of the switch, of the preview and of the firewall. */
  readonly plan: Plan<SwitchContext>
  /** The routers that Traefik serves and the edge would not. */
  readonly broken: readonly ApiRouter[]
  readonly hostTargets: readonly HostTarget[]
}

/**
 * `edge import --switch`: compares both proxies, asks, and puts the edge in Traefik's place.
 *
 * @throws CommandError (`rolledBack`) if a site differs. Traefik then serves.
 */
export async function switchToEdge(
  context: ImportContext,
  importFacts: ImportFacts,
  flags: SwitchFlags,
): Promise<void> {
  const facts = await readSwitchFacts(context, importFacts)
  const previewed = await previewSwitch(context, facts)
  if (!(await approveSwitch(context, previewed, flags))) return

  const run = await withSitesOf(context, previewed, flags)
  await runSwitch(run, previewed, flags)

  await printNextSteps(context, previewed)
  try {
    await run.sites.confirm()
  } finally {
    await warnOfLostRenewals(context, facts.imported)
  }
}

/** Plans the switch, and asks the cluster what it would change. */
async function previewSwitch(context: ImportContext, facts: SwitchFacts): Promise<PreviewedSwitch> {
  const planned = planSwitch(facts)
  const { trial, handover, settings, aliases } = planned

  // A disabled edge knows no containers, so the preview names their node even if its options stay.
  const Containers = settings.Containers?.length
    ? settings.Containers
    : providersOn(facts.edge, facts.node)
  const { preview, risks } = await previewImport(
    context,
    { ...settings, Containers, Aliases: aliases },
    true,
  )
  const { Routes = [] } = preview
  const lost = await findLostRoutes(context, facts, Routes)

  const ports = facts.imported.settings.EntryPoints.flatMap(
    ({ Port, Protocol, IsInternal, Listen }) =>
      IsInternal || Listen?.every(isLoopbackIp) ? [] : { port: Port, protocol: Protocol },
  )
  const firewall = await firewallConcerns(context, ports, [facts.node.ID])
  const hostTargets = findHostTargets(facts, Routes)
  const notes = hostTargets.map(({ advice }) => advice)

  const concerns = [planned, { risks: [...risks, ...facts.bindingRisks], notes }, lost, firewall]
  const plan = { ...mergeConcerns(concerns), steps: [...trial, ...handover] }
  return { ...planned, facts, preview, plan, broken: lost.broken, hostTargets }
}

/** Prints the plan, and returns whether it may run. The question comes later, after the comparison. */
async function approveSwitch(
  context: ImportContext,
  { preview, plan, broken }: PreviewedSwitch,
  flags: SwitchFlags,
): Promise<boolean> {
  printImportPreview(context, preview, flags)
  printPlan(context.io, 'The switch will:', plan, flags)
  for (const router of broken) context.printed.add(causeOf(router))
  return approvePlan(context, plan, { ...flags, yes: true })
}

/** Returns the context of the steps. Its probes do not ask again about a loss or an opening that is accepted. */
function withSitesOf(
  context: ImportContext,
  { facts, preview, broken, hostTargets }: PreviewedSwitch,
  { accept = [], timeoutMs }: SwitchFlags,
): Promise<SwitchContext> {
  const stored = storedFormOf(facts.imported.settings)
  const retained = (preview.Routes ?? []).filter(
    (it) => it.State === 'active' || !accept.includes(`route:${routerNameOf(it)}`),
  )
  return withSites(context, facts.node, sitesOfRouters(retained, stored), {
    timeoutMs,
    accept,
    dead: siteNamesOf(broken, stored),
    opening: siteNamesOf(openingRoutersOf(preview), stored),
    remedies: hostTargets.map(({ router, advice }) => ({
      sites: siteNamesOf([router], stored),
      advice,
    })),
    isResumed: !facts.container.info.State.Running,
  })
}

/** Compares both proxies, asks the operator, and hands the ports over. */
async function runSwitch(
  run: SwitchContext,
  { facts, trial, handover, awaitTraefik }: PreviewedSwitch,
  { yes }: SwitchFlags,
): Promise<void> {
  const resumeHint = 'repeat the command, or go back with `meshctl edge import --back`'
  const untouched = 'Traefik was not changed'
  await runSteps(run.io, trial, run, { isBack: false, undone: untouched, resumeHint })

  if (!yes) {
    await confirm(run, `Stop ${facts.container.name}, and switch to the edge?`).catch(
      (error: unknown) => {
        const { exitCode, text } = toCommandError(error)
        throw new CommandError(exitCode, {
          ...text,
          what: `the settings are saved, but ${untouched}`,
        })
      },
    )
  }

  await runSteps(run.io, handover, run, {
    isBack: false,
    undone: 'Traefik runs again',
    awaitUndone: () => awaitTraefik(run),
    resumeHint,
  })
}

/** Prints the way back, and what the operator has still to change. */
async function printNextSteps(
  context: ImportContext,
  { facts, settings }: PreviewedSwitch,
): Promise<void> {
  const { client, io } = context
  io.out("The edge has taken Traefik's place. `meshctl edge import --back` undoes that.\n")
  io.out('That needs the stopped container, which `docker system prune` would delete.\n')

  const statuses = await client.call('GET /mesh/edge/aliases')
  const onNode = statuses.filter(({ Node }) => Node === facts.node.ID)
  for (const line of describeNewAddresses(facts.container, onNode)) io.out(`${line}\n`)

  printWatcherAdvice(context, facts.imported, settings)
  const edits = await readComposeEdits(io, facts.container)
  const heading = 'Make these edits, or the next `docker compose up` tries to start Traefik:'
  if (edits.length > 0) io.out(`${[heading, ...edits].join('\n  ')}\n`)
}

/** Lists the routers that Traefik has kept closed, each with only the entry point on which it opens. */
const openingRoutersOf = ({ Changes, Routes = [] }: AccessPreview): ApiRouter[] =>
  Changes.flatMap(({ Routers }) => Routers).flatMap(({ Name, Protocol, EntryPoint }) => {
    const router = Routes.find((it) => it.Name === Name && it.Protocol === Protocol)
    return router ? { ...router, EntryPoints: [EntryPoint] } : []
  })

async function readSwitchFacts(
  { client, engine }: ImportContext,
  facts: ImportFacts,
): Promise<SwitchFacts> {
  const { container, node, edge } = facts
  if (container === null || node === null) {
    throw new CommandError(exitCodes.conflict, {
      what: "--switch needs Traefik's stand-alone container on a node of the cluster, so nothing was changed",
      why: container
        ? "no single node has its engine's host name"
        : 'the engine shows no such container',
      hint: "run this on Traefik's machine; if Traefik is a service, import it without --switch",
    })
  }

  // An empty change returns the nodes that the constraints select.
  const selection = edge.Constraints?.length
    ? await client.call('POST /mesh/edge', { body: {} })
    : null
  const edgeNodes = (await client.call('GET /nodes')).filter(
    (it) => it.Status.State === 'ready' && (selection?.Nodes.includes(nodeName(it)) ?? true),
  )

  const own = ownAddresses()
  const hostAddresses = own.includes(node.Status.Addr) ? own : [node.Status.Addr]
  const peers = await readPeers(engine, container)
  return { ...facts, container, node, hostAddresses, edgeNodes, peers }
}

async function withSites(
  context: ImportContext,
  node: ApiNode,
  list: SiteList,
  options: Omit<SiteCheckOptions, 'vantage'>,
): Promise<SwitchContext> {
  const { NodeID } = (await context.client.call('GET /info')).Swarm
  const server = NodeID === node.ID ? undefined : node.Status.Addr
  const vantage = await chooseVantage(context, list.sites, server)
  return {
    ...context,
    timeoutMs: options.timeoutMs,
    vantage,
    sites: new SiteCheck(context.io, list, { ...options, vantage }),
  }
}

/**
 * `edge import --back`: undoes a switch, also an interrupted switch.
 *
 * @throws CommandError if a site differs. Traefik then keeps the ports.
 */
export async function switchBack(context: ImportContext, flags: SwitchFlags): Promise<void> {
  const { client, io } = context
  const edge = await client.call('GET /mesh/edge', { query: { brief: true } })
  if (!edge.Switch) {
    throw new CommandError(exitCodes.notFound, {
      what: 'there is no switch to undo',
      hint: 'if you have stopped Traefik yourself, run `meshctl edge disable`, and start Traefik',
    })
  }
  const node = await client.call('GET /nodes/{}', edge.Switch.Node)
  const container = await findRetired(context, edge.Switch, node)
  // An interrupted run may have disabled the edge, which then lists no routes.
  const { Routes = [] } = (
    await previewImport(context, { Containers: providersOn(edge, node) }, true)
  ).preview
  // The problems of the edge's routes end with the edge.
  for (const problem of Routes.flatMap(({ Problems }) => Problems)) context.printed.add(problem)

  const plan = planReturn(edge, edge.Switch, container)
  printPlan(io, 'Going back will:', plan, flags)
  if (!(await approvePlan(context, plan, flags))) return

  // Only a site that both proxies have served can be lost.
  const opened = new Set(edge.Switch.OpenedSites)
  const served = Routes.filter(({ State }) => State === 'active')
  const { sites, unchecked } = sitesOfRouters(served, edge)
  const list = { sites: sites.filter((site) => !opened.has(describeSite(site))), unchecked }
  const run = await withSites(context, node, list, {
    ...flags,
    isBack: true,
    isResumed: edge.Switch.Phase !== 'done',
  })
  const resumeHint = `see \`docker logs ${container.name}\`; while Traefik is stopped, repeat this command; once it runs, \`meshctl edge import ${container.name} --switch\` returns to the edge`
  await runSteps(io, plan.steps, run, { isBack: true, undone: '', resumeHint })
  await run.sites.confirm()
}

const providersOn = ({ Containers = [] }: EdgeSettings, { ID }: ApiNode) =>
  Containers.filter(({ Node }) => Node === ID)

/** Reads the retired container, and throws unless it can start as it was. */
async function findRetired(
  { engine }: ImportContext,
  { Container, ComposeService }: TraefikSwitch,
  node: ApiNode,
): Promise<TraefikContainer> {
  const { Name } = await getFromEngine<{ Name: string }>(engine, '/info')
  if (Name !== node.Description.Hostname) {
    const what = `${Container} ran on ${nodeName(node)}, but this is the engine of ${Name}`
    throw new CommandError(exitCodes.conflict, { what, hint: 'run this on that machine' })
  }

  const container = await readContainer(engine, Container)
  if (container !== null && hasItsNetworks(container)) return container
  const command = ComposeService
    ? `\`docker compose up --no-start --no-deps --force-recreate ${ComposeService}\``
    : `\`docker create --name ${Container}\` and the arguments of your \`docker run\` except -d, add its other networks with \`docker network connect\``
  throw new CommandError(exitCodes.conflict, {
    what: `the container ${Container} ${container ? 'has lost a network' : 'no longer exists'}, so nothing was changed`,
    why: '`docker system prune` and `docker compose down` remove stopped containers and unused networks',
    hint: `create it again with ${command}, and repeat this command`,
  })
}

/** Whether a stopped container's networks still exist. It refers to them by id, and `compose down` removes them. */
function hasItsNetworks({ info, networks }: TraefikContainer): boolean {
  const endpoints = Object.entries(info.NetworkSettings.Networks ?? {})
  // The default bridge gets a new id at each start of the engine, which finds it by name.
  return (
    endpoints.length > 0 &&
    endpoints.every(
      ([name, { NetworkID }]) =>
        name === 'bridge' || !NetworkID || networks.some(({ Id }) => Id === NetworkID),
    )
  )
}
