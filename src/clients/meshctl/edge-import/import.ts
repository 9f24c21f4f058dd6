// `meshctl edge import`.
import { oneLine } from '#mesh/base/mesh-error.ts'
import { directoryOf } from '#model/edge/acme-settings.ts'
import { findDefaultRuleError } from '#model/edge/read/traefik/default-rule.ts'
import { defaultsOf, formatEntryPort } from '#model/edge/settings.ts'
import { ClientError } from '../../api-client/client-error.ts'
import { FlagValues } from '../flags/flag-values.ts'
import { parseDurationNs } from '../flags/value-parsers.ts'
import { acceptFlagsOf, refusalFor } from '../access/risk-texts.ts'
import { mergeConcerns, type Risk } from '../migration/plan.ts'
import { approvePlan, openRisksOf, printPlan, type PlanFlags } from '../migration/run-plan.ts'
import { CommandError, exitCodes, toCommandError, usageError } from '../session/command-error.ts'
import type { CliIo, Session } from '../session/session.ts'
import { findTraefik, openEngine, withProcessFlags } from './find-traefik.ts'
import { findLostRoutes, previewImport, readImportFacts, type ImportFacts } from './import-facts.ts'
import { describeSource, planImport, storedFormOf, type ImportPlan } from './import-plan.ts'
import {
  enableBesideTraefik,
  fitImport,
  lostOptionsOf,
  printImportPreview,
  printWatcherAdvice,
  riskyOptionsOf,
  storeSettings,
  type ImportContext,
} from './import-settings.ts'
import { withUsersFiles } from './users-files.ts'
import { formatDefaults, parseEntryPoint } from '../edge/settings-flags.ts'
import { warnOfLostRenewals } from './renewal-warning.ts'
import { switchBack, switchToEdge } from './switch.ts'
import { findStopObstacles } from './traefik-container.ts'

/**
 * `edge import`: gives the edge a Traefik's settings, and with `--switch` also its place.
 *
 * @throws CommandError before any change for an obstacle or a risk, and at the end if a site would be lost.
 */
export async function importTraefik(
  session: Session,
  words: readonly string[],
  options: PlanFlags & { readonly switch?: boolean; readonly back?: boolean },
): Promise<void> {
  const { io, client } = session
  const values = new FlagValues(options, io.env)
  const flags = {
    ...options,
    timeoutMs: parseDurationNs('--timeout', values.text('timeout') ?? '15s') / 1e6,
  }
  const chosen = (values.texts('entrypoint-add') ?? [])
    .flatMap((list) => list.split(','))
    .map(parseEntryPoint)

  if (flags.switch && flags.back) throw usageError('give either --switch or --back')

  using engine = openEngine(io)
  if (flags.back) return await switchBack({ io, client, engine, printed: new Set() }, flags)
  if (words.length === 0) throw usageError("name Traefik's container, service or Compose files")

  const traefik = await withProcessFlags(engine, await findTraefik(session, engine, words))
  const edge = await client.call('GET /mesh/edge', { query: { brief: true } }).catch(() => null)
  const hasAliases = Boolean(flags.switch || edge?.Switch || traefik.isInSwarm)
  const planned = await planImport({ ...traefik, hasAliases }, chosen)
  const imported = await withUsersFiles(planned, traefik, { client, engine })
  if (!flags.switch || flags.dryRun) printSettings(io, traefik.name, imported)
  const remarks = [...imported.notes, ...imported.unreadFiles]
  if (!flags.switch) printSection(io, 'Without a counterpart:', remarks)
  if (imported.errors.length > 0) throw translationError(traefik.name, imported, flags)

  const context = { io, client, engine, printed: new Set(imported.notes), accept: flags.accept }
  try {
    const facts = await readImportFacts(context, traefik, imported)
    if (flags.switch) await switchToEdge(context, facts, flags)
    else await importBesideTraefik(context, facts, flags, chosen.length > 0)
  } catch (error) {
    // A dry run also works before there is a cluster.
    if (!flags.dryRun || flags.switch || !(error instanceof ClientError)) throw error
    io.out(`What opens and closes is not known: ${toCommandError(error).text.what}\n`)
    io.out('This was a dry run, so nothing was changed.\n')
    if (imported.obstacles.length > 0) throw translationError(traefik.name, imported, flags)
    failForLosses([...riskyOptionsOf(imported), ...lostOptionsOf(imported)], flags)
  }
}

/** Imports the settings, and leaves Traefik as it is. */
async function importBesideTraefik(
  context: ImportContext,
  facts: ImportFacts,
  flags: PlanFlags,
  hasChosenPorts: boolean,
): Promise<void> {
  const { io, client } = context
  const { imported, container } = facts
  // An edge that waits for Traefik's ports would take them at Traefik's next restart, without its sites.
  const opens = !facts.isInSwarm || hasChosenPorts
  const fitted = fitImport(facts, hasChosenPorts ? imported.settings.EntryPoints : undefined)
  const { preview, risks } = await previewImport(context, fitted.settings, opens)

  const notes = container ? findStopObstacles(container) : []
  const steps = [storeSettings(imported, fitted.settings), ...(opens ? [enableBesideTraefik] : [])]
  const plan = {
    ...mergeConcerns([fitted, { risks, notes }, { risks: facts.bindingRisks }]),
    steps,
  }
  printImportPreview(context, preview, flags)
  printPlan(io, 'The import will:', plan, flags)

  // A loss stops nothing, but a refusal names the losses too, so that the next run has all its flags.
  if (plan.obstacles.length + openRisksOf(plan.risks, flags).length > 0) {
    const lost = await findLostRoutes(context, facts, opens ? (preview.Routes ?? []) : [])
    throw refusalFor(
      openRisksOf([...plan.risks, ...fitted.losses, ...lost.risks], flags),
      plan.obstacles,
    )
  }

  // Traefik keeps serving, so there is nothing to ask or to undo.
  const isApproved = await approvePlan(context, plan, { ...flags, yes: true })
  if (isApproved) for (const step of steps) await step.apply(context)

  // The certificates are stored, also if a loss fails the import.
  await using atEnd = new AsyncDisposableStack()
  if (isApproved) atEnd.defer(() => warnOfLostRenewals(context, imported))

  const routes = isApproved ? await client.call('GET /mesh/routes') : (preview.Routes ?? [])
  const lost = await findLostRoutes(context, facts, opens ? routes : [])
  for (const text of lost.notes) io.out(`note: ${oneLine(text)}\n`)
  failForLosses([...fitted.losses, ...lost.risks], flags)
  if (!isApproved) return

  printWatcherAdvice(context, imported, fitted.settings)
  io.out(`${nextStepOf(facts)}\n`)
}

function nextStepOf({ isInSwarm, container }: ImportFacts): string {
  if (isInSwarm) {
    return 'The settings are saved. Leave Traefik running, and continue with `meshctl swarm import STACK`.'
  }
  if (!container?.info.State.Running) return 'Check `meshctl route ls`.'
  if (findStopObstacles(container).length > 0) {
    return 'Traefik still serves. The edge cannot replace its container as it is; "What will differ" says what to do.'
  }
  return `Traefik still serves. \`meshctl edge import ${container.name} --switch\` stops it, clears its restart policy, and gives the edge its ports, names and addresses.`
}

const maxListedLosses = 20

function failForLosses(losses: readonly Risk[], flags: PlanFlags): void {
  const open = openRisksOf(losses, flags).slice(0, maxListedLosses)
  if (open.length === 0) return
  throw new CommandError(exitCodes.error, {
    what: open.map(({ text }) => text).join('\nerror: '),
    hint: `keep Traefik running until these are solved, and repeat the import; or add ${acceptFlagsOf(open.map(({ id }) => id))}`,
  })
}

/** Returns the error for a configuration that cannot be imported, with all else that is known without a plan. */
function translationError(name: string, plan: ImportPlan, flags: PlanFlags): CommandError {
  const { source, errors, obstacles } = plan
  const place = source.kind === 'file' ? source.path : name
  const risks = openRisksOf([...riskyOptionsOf(plan), ...lostOptionsOf(plan)], flags)
  const { text } = refusalFor(
    risks,
    [...errors, ...obstacles].map((it) => `${place}: ${it}`),
  )

  const remedy =
    errors.length > 0 && "change Traefik's configuration: docs/move/traefik.md has the remedies"
  return new CommandError(exitCodes.error, {
    ...text,
    hint: [remedy, text.hint].filter(Boolean).join('; '),
  })
}

function printSection(io: CliIo, title: string, lines: readonly string[]): void {
  if (lines.length > 0) io.out(`${[title, ...lines].join('\n  ')}\n`)
}

function printSettings(io: CliIo, name: string, plan: ImportPlan): void {
  const title = `The edge takes from ${name}, configured by ${describeSource(plan.source)}:`
  printSection(io, title, describe(plan))
}

function describe({ settings, containers, dynamicFiles, certificates }: ImportPlan): string[] {
  const stored = storedFormOf(settings)
  const { Acme, DefaultRule, Limits = {}, TraefikLabels = {} } = settings
  const own = Object.keys(TraefikLabels).map((label) => label.split('.').slice(2, 4).join('.'))

  const rows = {
    constraint: settings.Constraints?.join(' && '),
    'services.exposed-by-default': settings.ExposedByDefault,
    'insecure-skip-verify': settings.InsecureSkipVerify,
    'default-rule': DefaultRule && findDefaultRuleError(DefaultRule) === null && DefaultRule,
    'rule-syntax': settings.RuleSyntax,
    'services.constraints': settings.ServiceConstraints,
    'services.network': settings.Network,
    reach: settings.TraefikReach?.Networks.join(',') || 'no network',
    trust: settings.Trust.join(','),
    'trust-proxy-protocol': settings.ProxyProtocolTrust?.join(','),
    ping: settings.PingEntryPoint,
    'access-log': settings.AccessLogFormat,
    limits: Object.entries(Limits)
      .flatMap((it) => (it[1] === 'default' ? [] : it.join('=')))
      .join(' '),
    containers:
      containers &&
      [containers.ExposedByDefault ? 'all' : 'those with traefik.enable', containers.Constraints]
        .filter(Boolean)
        .join(', if '),
    acme:
      Acme &&
      [Acme.Challenge, Acme.Dns?.Provider, Acme.Email, directoryOf(Acme), Acme.Profile]
        .filter(Boolean)
        .join(' '),
    'dynamic files': dynamicFiles.join(' '),
    'its own labels': [...new Set(own)].join(' '),
    certificates: certificates.map(({ name }) => name).join(' '),
  }

  return [
    ...stored.EntryPoints.map((entryPoint) =>
      [
        `entry point ${entryPoint.Name}: ${formatEntryPort(entryPoint)}`,
        ...formatDefaults(defaultsOf(stored, entryPoint.Name)),
      ].join(' '),
    ),
    ...Object.entries(rows).flatMap(([name, value]) => (value ? `${name}: ${value}` : [])),
  ]
}
