// `meshctl swarm import`: reads the facts, plans a move in either direction, asks, and runs the plan.
import { printAccessChanges } from '../access/preview.ts'
import { printWatcherAdvice } from '../edge-import/import-settings.ts'
import { warnOfLostRenewals } from '../edge-import/renewal-warning.ts'
import { parseDurationNs } from '../flags/value-parsers.ts'
import { mergeConcerns } from '../migration/plan.ts'
import { firewallConcerns } from '../migration/reachability.ts'
import { approvePlan, printPlan, runSteps, type PlanFlags } from '../migration/run-plan.ts'
import { findDeadSites, SiteCheck } from '../migration/site-check.ts'
import { chooseVantage } from '../migration/vantage.ts'
import type { Session } from '../session/session.ts'
import { withAcceptedSites } from './access.ts'
import { Handover } from './handover.ts'
import { planMove } from './move-plan.ts'
import { portsTakenBy } from './move-sites.ts'
import { ObjectImporter, type CredentialFlags } from './objects.ts'
import { brokenSitesOf, excusedRoutesOf } from './routes.ts'
import { isTraefik, selectMove, type MoveSelection } from './selection.ts'
import { readSides } from './sides.ts'
import { readTraefik, type MoveClients } from './swarm-traefik.ts'
import { SwarmClient } from './swarm.ts'
import type { TraefikFacts } from './traefik-plan.ts'

/** The flags of `swarm import`. */
export interface ImportFlags extends CredentialFlags, PlanFlags {
  readonly from?: string
  readonly fromTlsDir?: string
  readonly back?: boolean
  readonly timeout?: string
}

/**
 * `swarm import`: moves stacks from the Swarm to meshd, or back.
 *
 * @param names - Stacks, or services without a stack. Empty: all.
 * @throws CommandError before any change if the plan has obstacles, and with the code `rolledBack`
 *   if the Swarm has got the stacks back.
 */
export async function importStacks(
  session: Session,
  names: readonly string[],
  flags: ImportFlags,
): Promise<void> {
  const { io } = session
  const isBack = flags.back === true
  const timeoutMs = parseDurationNs('--timeout', flags.timeout ?? '2m') / 1e6
  using swarm = new SwarmClient(io, timeoutMs, flags.from, flags.fromTlsDir)

  const sides = await readSides(session, swarm)
  const clients = { session, swarm, sides }
  const selection = selectMove(sides, names, isBack)
  const objects = new ObjectImporter(session, sides, flags)
  const firewalls = portsTakenBy(selection, sides).map((it) =>
    firewallConcerns(session, it.ports, it.nodeIds),
  )
  const facts = {
    ...selection,
    sides,
    firewall: mergeConcerns(await Promise.all(firewalls)),
    configuration: await readConfiguration(clients, selection),
    objects: isBack ? { steps: [] } : await objects.plan(selection.services, names.length === 0),
  }

  // Only a plan shows which routes the edge cannot serve, and so which sites to ask for the plan.
  const draft = planMove(facts)
  const vantage = await chooseVantage(session, draft.sites.sites, draft.address)
  const deadSites = await findDeadSites(io, isBack ? [] : brokenSitesOf(draft.routes), vantage)
  const plan = deadSites.size > 0 ? planMove({ ...facts, deadSites }) : draft

  const stacks = plan.stacks.join(', ')
  const side = isBack ? 'the Swarm' : 'meshd'
  printPlan(io, stacks ? `To move ${stacks} to ${side}, this will:` : 'This will:', plan, flags)
  printAccessChanges(io, plan.accessChanges)
  if (!(await approvePlan(session, plan, flags))) return

  const { accept = [] } = flags
  const sites = new SiteCheck(io, plan.sites, {
    vantage,
    isBack,
    isResumed: plan.isResumed,
    timeoutMs,
    accept: withAcceptedSites(accept),
  })
  await sites.before()

  const { traefik, routes } = plan
  const { answersBefore } = sites
  const excused = excusedRoutesOf(routes, answersBefore, accept)
  const includesTraefik = selection.role.kind === 'moves'
  const handover = new Handover(selection.services, {
    ...clients,
    traefik,
    includesTraefik,
    routes,
    excused,
    vantage,
    answersBefore,
  })
  const command = ['meshctl swarm import', ...names].join(' ')
  const options = {
    isBack,
    undone: 'the Swarm runs the services',
    awaitUndone: () => sites.awaitRecovery(),
    resumeHint: `a service may be stopped on both sides; \`${command}\` moves it to meshd, and \`${command} --back\` to the Swarm`,
  }
  const context = { ...clients, objects, handover, sites }
  for (const steps of plan.stages) await runSteps(io, steps, context, options)

  io.out(
    stacks
      ? `Now in ${side}: ${stacks}. From now on, deploy only there.\n`
      : `No service was left to move to ${side}.\n`,
  )
  if (traefik && includesTraefik && !isBack) {
    printWatcherAdvice(session, traefik.imported, sides.here.edge)
  }
  try {
    await sites.confirm()
  } finally {
    if (!isBack) await warnOfLostRenewals(session, traefik?.imported)
  }
}

/** Reads Traefik's configuration, if the move needs it. */
async function readConfiguration(
  clients: MoveClients,
  { role, services, isBack }: MoveSelection,
): Promise<TraefikFacts | null> {
  if (role.kind === 'unaffected' || (isBack && services.length === 0)) return null
  if (role.kind !== 'none') return readTraefik(clients, role.service.ID)

  // A Traefik that moves as a service is read only to find its sites.
  const retained = services.find(isTraefik)
  return retained ? readTraefik(clients, retained.ID).catch(() => null) : null
}
