// `meshctl import`: plans a move in either direction, asks, and performs it.
import type { ServiceSpec } from '#model/docker.ts'
import { hasImportedTraefik } from '#model/edge/settings.ts'
import { printAccessChanges } from '../access/preview.ts'
import { parseDurationNs } from '../flags/value-parsers.ts'
import { showLogs } from '../service/logs.ts'
import { CommandError, exitCodes, formatError, toCommandError } from '../session/command-error.ts'
import { confirm, type Session } from '../session/session.ts'
import { compareAccess } from './access.ts'
import { Handover, type HandoverDeps } from './handover.ts'
import { routedHostsOf, stackOf } from './links.ts'
import { ObjectImporter, type CredentialFlags } from './objects.ts'
import { describeService, hasMoved, type MoveReport, type MovingService } from './plan.ts'
import type { Concerns } from '../migration/plan.ts'
import { checkLinks, describeLink } from './link-rules.ts'
import { checkImport, checkNodes, checkReturn } from './rules.ts'
import { readSides } from './sides.ts'
import { markOf, unmarked } from '../swarm/import-mark.ts'
import { isTraefik, restartNote, SwarmTraefik } from './swarm-traefik.ts'
import { networksOf, SwarmClient } from './swarm.ts'

/** The flags of `import`. */
export interface ImportFlags extends CredentialFlags {
  readonly from?: string
  readonly fromTlsDir?: string
  readonly back?: boolean
  readonly dryRun?: boolean
  readonly yes?: boolean
  readonly force?: boolean
  readonly timeout?: string
}

/** A move that is being planned. */
interface StackMove extends HandoverDeps {
  readonly stacks: ReadonlySet<string>
  /** The services of `stacks` that have yet to change sides. */
  readonly services: readonly MovingService[]
  /**
   * Whether Traefik's own stack moves too, so that the move ends with only one of the edge and
   * Traefik.
   */
  readonly includesTraefik: boolean
  readonly report: MoveReport
}

/**
 * `import`: plans the move of stacks from the Swarm to meshd or back, prints the plan, asks, and
 * performs it.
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
  const timeoutMs = parseDurationNs('--timeout', flags.timeout ?? '2m') / 1e6
  using swarm = new SwarmClient(io, timeoutMs, flags.from, flags.fromTlsDir)
  const move = await select(session, swarm, names, flags)
  const perform = flags.back
    ? planReturn(move)
    : await planTakeOver(move, flags, names.length === 0)

  const { steps, notes, risks, obstacles } = move.report
  const print = (title: string, lines: readonly string[]): void =>
    io.out(lines.length === 0 ? '' : [title, ...new Set(lines)].join('\n  ') + '\n')
  const stacks = [...move.stacks].join(', ')
  const side = flags.back ? 'the Swarm' : 'meshd'
  print(`To move ${stacks} to ${side}, this will:`, steps)
  print('What will differ:', flags.force ? [...notes, ...risks] : notes)

  const access = compareAccess(move.sides, move.services, move.traefik?.spec, flags.back === true)
  printAccessChanges(io, access.changes)
  risks.push(...access.openings.map((text) => `the move ${text}`))

  const errors = [
    ...obstacles,
    ...(flags.force ? [] : risks.map((it) => `${it} (--force accepts this)`)),
  ]
  if (errors.length > 0) {
    throw new CommandError(exitCodes.conflict, {
      what: [...new Set(errors), 'nothing was changed'].join('\nerror: '),
    })
  }

  if (flags.dryRun) return io.out('This was a dry run, so nothing was changed.\n')
  if (steps.length > 0 && !flags.yes) await confirm(session, 'Continue?')
  await perform().catch((error: unknown) => {
    const { exitCode, text } = toCommandError(error)
    if (exitCode === exitCodes.rolledBack) throw error
    const command = ['meshctl import', ...names].join(' ')
    const hint = `a service may be stopped on both sides; \`${command}\` moves it to meshd, and \`${command} --back\` to the Swarm`
    throw new CommandError(exitCode, { ...text, hint })
  })
  io.out(`Now in ${side}: ${stacks}. From now on, deploy only there.\n`)
}

function addTo(report: MoveReport, { obstacles, risks, notes }: Concerns): void {
  report.obstacles.push(...obstacles)
  report.risks.push(...risks.map(({ text }) => text))
  report.notes.push(...notes)
}

/** Finds the services that move, Traefik's part in that, and the stacks that are missing from `names`. */
// oxlint-disable-next-line complexity -- It is split when the imports get a typed plan.
async function select(
  session: Session,
  swarm: SwarmClient,
  names: readonly string[],
  flags: ImportFlags,
): Promise<StackMove> {
  const sides = await readSides(session, swarm)
  const { there, here } = sides
  const known = there.services.map((it) => stackOf(unmarked(it).Spec))
  const unknown = names.find((name) => !known.includes(name))
  if (unknown !== undefined) {
    const hint = `name one of: ${[...new Set(known)].join(', ')}`
    throw new CommandError(exitCodes.notFound, { what: `the Swarm has no stack ${unknown}`, hint })
  }
  const stacks = new Set(names.length > 0 ? names : known)
  const report: MoveReport = { steps: [], notes: [], risks: [], obstacles: [] }

  // A Traefik that has moved as an ordinary service has no part in it.
  const proxies = there.services.filter(
    (it) => isTraefik(it) && !here.services.some(({ Spec }) => Spec.Name === it.Spec.Name),
  )
  const proxy =
    proxies.find((it) =>
      unmarked(it).Spec.EndpointSpec?.Ports?.some((port) =>
        here.edge.EntryPoints.some(({ Port }) => Port === port.PublishedPort),
      ),
    ) ?? proxies[0]
  const phase = proxy && markOf(proxy)?.phase
  const isNamed = proxy !== undefined && stacks.has(stackOf(unmarked(proxy).Spec))
  // Without `edge import`, the edge lacks the guards of Traefik's entry points.
  const hasSettings = hasImportedTraefik(here.edge)
  const isReplaced = proxy !== undefined && (hasSettings || !isNamed)
  const traefik = isReplaced ? new SwarmTraefik(proxy, session, swarm, sides) : null

  const all = there.services
    .filter((it) => !isReplaced || it !== proxy)
    .map((it) => describeService(it, sides, isReplaced))
  const services = all.filter(
    (it) =>
      stacks.has(stackOf(it.Spec)) && (flags.back ? (it.phase ?? it.counterpart) : !hasMoved(it)),
  )

  // Decide whether the edge must switch hosts for this move.
  const isRouted = (spec: ServiceSpec): boolean => routedHostsOf(spec, here.edge).length > 0
  const isBehindProxy = services.some(
    ({ Spec }) =>
      isRouted(Spec) ||
      networksOf(Spec).some((id) => traefik && networksOf(traefik.spec).includes(id)),
  )
  const hasArrived = phase === (flags.back ? undefined : 'moved') && !here.edge.Fallback
  const includesTraefik = isReplaced && isNamed && (isBehindProxy || !hasArrived)
  // With nothing left to move, an import still repairs the way to Traefik.
  const isRepair = !flags.back && services.length === 0 && Boolean(here.edge.Fallback)
  const usesEdge = isBehindProxy || includesTraefik || isRepair

  if (traefik && usesEdge && (services.length > 0 || !flags.back)) await traefik.plan(report)
  if (traefik && usesEdge && !hasSettings) {
    report.obstacles.push(
      `the edge must first get Traefik's settings: \`meshctl edge import ${traefik.spec.Name}\``,
    )
  }
  if (!flags.back && proxies.length !== 1 && !here.services.some(isTraefik) && isBehindProxy) {
    report.risks.push(`routes may fail, because the Swarm has ${proxies.length} Traefiks, not one`)
  }

  const leaving = flags.back ? here.services : all.filter((it) => !hasMoved(it))
  const specs = leaving.map(({ Spec }) => Spec)
  addTo(report, checkLinks(sides, stacks, specs, traefik))
  const deps = { session, swarm, sides, isForced: flags.force === true }
  return { ...deps, traefik: usesEdge ? traefik : null, stacks, services, includesTraefik, report }
}

function describeSteps({ services, sides, report }: StackMove, from: string, to: string): void {
  for (const { Spec, order } of services) {
    const hosts = routedHostsOf(Spec, sides.here.edge).join(', ')
    report.steps.push(
      {
        'stop-first': `stop ${Spec.Name} ${from}, and then start it ${to}`,
        'start-first': `start ${Spec.Name} ${to}, switch ${hosts}, and then stop it ${from}`,
        idle: `leave ${Spec.Name} stopped ${to}, because it has ended`,
      }[order],
    )
  }
}

/** Completes the report of a move to meshd, and returns the function that performs it. */
async function planTakeOver(
  move: StackMove,
  flags: ImportFlags,
  takesAll: boolean,
): Promise<() => Promise<void>> {
  const { session, swarm, sides, services, traefik, includesTraefik, report } = move
  addTo(report, checkNodes(sides))
  if (includesTraefik || services.some((it) => !it.phase)) traefik?.checkGuards(report)
  for (const service of services) addTo(report, checkImport(service, sides))

  const objects = new ObjectImporter(session, sides, flags)
  const planned = await objects.plan(services, takesAll)
  addTo(report, planned)
  report.steps.push(...planned.steps)
  describeSteps(move, 'in the Swarm', 'here')
  if (includesTraefik) {
    report.steps.push(`let the edge serve every host, and stop ${traefik?.spec.Name}`)
  }

  const handover = new Handover(services, move)
  return async () => {
    await traefik?.moveBehindEdge()
    await traefik?.route(
      services.flatMap((it) => (it.counterpart ? [] : it.Spec.Name)),
      'swarm',
    )

    try {
      await objects.create(swarm)
      await handover.takeOver()
    } catch (error) {
      const failure = toCommandError(error)
      // After an interrupted import, the operator may have changed the stack here.
      const back: MoveReport = { steps: [], notes: [], risks: [], obstacles: [] }
      planReturn({
        ...move,
        stacks: new Set(services.map(({ Spec }) => stackOf(Spec))),
        report: back,
      })
      if (
        failure.exitCode === exitCodes.interrupted ||
        back.risks.length + back.obstacles.length > 0
      ) {
        throw error
      }

      session.io.err(formatError(failure))
      // The logs are removed with the services.
      for (const { Spec } of failure.exitCode === exitCodes.notConverged ? services : []) {
        await showLogs(session, Spec.Name, {
          tail: '5',
          resolve: true,
          taskIds: false,
          trunc: true,
        }).catch(() => null)
      }
      await handover.giveBack()
      throw new CommandError(exitCodes.rolledBack, {
        what: 'the move failed, and the Swarm runs the services',
      })
    }

    if (includesTraefik) await traefik?.retire()
    await handover.finish()
  }
}

/** Completes the report of a move to the Swarm, and returns the function that performs it. */
function planReturn(move: StackMove): () => Promise<void> {
  const { sides, stacks, services, traefik, includesTraefik, report } = move
  for (const service of services) addTo(report, checkReturn(service, sides))
  for (const { Spec } of sides.here.services) {
    if (stacks.has(stackOf(Spec)) && !services.some((it) => it.Spec.Name === Spec.Name)) {
      report.obstacles.push(`the Swarm has no service ${Spec.Name}; remove it here first`)
    } else if (!stacks.has(stackOf(Spec)) && traefik?.needs(Spec)) {
      report.obstacles.push(describeLink(sides.there, stackOf(Spec), `Traefik needs ${Spec.Name}`))
    }
  }

  describeSteps(move, 'here', 'in the Swarm')
  if (services.length > 0) {
    report.notes.push(
      'the Swarm runs its own specs; the services here are removed, with any changes',
    )
  }
  if (includesTraefik) {
    report.steps.push(`disable the edge, and give ${traefik?.spec.Name} its ports`)
    report.notes.push(restartNote)
  }

  return async () => {
    if (services.length > 0) {
      await traefik?.moveBehindEdge()
      await new Handover(services, move).giveBack()
    }
    if (includesTraefik) await traefik?.returnPorts()
  }
}
