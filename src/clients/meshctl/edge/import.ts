// `meshctl edge import`.
import { createHash } from 'node:crypto'
import { listOf } from '#model/diagnosis/report.ts'
import { directoryOf } from '#model/edge/acme-settings.ts'
import { defaultsOf } from '#model/edge/settings.ts'
import { parseGoBool } from '#model/edge/traefik/options.ts'
import type { EdgeChange } from '#model/responses/endpoints/requests.ts'
import { ClientError, nullIfNotFound, refusalOf } from '../../api-client/client-error.ts'
import type { HttpClient } from '../../api-client/http-client.ts'
import { FlagValues } from '../flags/flag-values.ts'
import { CommandError, exitCodes, toCommandError } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'
import { addCertificates, changeEdge } from './edge.ts'
import { findNodeOf, findTraefik, openEngine, type FoundTraefik } from './find-traefik.ts'
import { reviewAccess } from './import-access.ts'
import { describeSource, optIn, planImport, storedFormOf, type ImportPlan } from './import-plan.ts'
import { formatDefaults, parseEntryPoint } from './settings-flags.ts'

/**
 * `edge import`: prints the plan for taking over a Traefik, and applies it unless it has errors.
 *
 * @throws CommandError before any change if the plan has errors, and at the end if a part could not be kept.
 */
export async function importTraefik(
  session: Session,
  words: readonly string[],
  options: { readonly dryRun?: boolean; readonly force?: boolean },
): Promise<void> {
  const { io } = session
  const flags = new FlagValues(options, io.env)
  const isDryRun = options.dryRun === true
  const chosen = (flags.texts('entrypoint-add') ?? [])
    .flatMap((list) => list.split(','))
    .map(parseEntryPoint)

  using engine = openEngine(io)
  const traefik = await findTraefik(session, engine, words)
  const plan = await planImport(traefik, chosen)

  const section = (title: string, lines: readonly string[]): void =>
    io.out(lines.length === 0 ? '' : `${title}\n${lines.map((line) => `  ${line}\n`).join('')}`)
  section(
    `The edge takes from ${traefik.name}, configured by ${describeSource(plan.source)}:`,
    describe(plan),
  )
  section('Without a counterpart:', [...plan.notes, ...plan.unreadFiles])
  if (plan.errors.length > 0) {
    const errors = plan.errors.map(
      (text) => `${plan.source.kind === 'file' ? plan.source.path : traefik.name}: ${text}`,
    )
    throw new CommandError(exitCodes.error, {
      what: [...errors, ...plan.failures, 'nothing was changed'].join('\nerror: '),
    })
  }

  // An edge that waits for Traefik's ports would take them at Traefik's next restart, without its sites.
  const opens = traefik.isInSwarm !== true || chosen.length > 0
  const fitToCluster = async (): Promise<ImportPlan> => {
    const whole = plan.containers ? await withNode(session, engine, traefik, plan) : plan
    const limited = await withoutNewServices(session, whole, traefik)
    await reviewAccess(session, engine, limited, { opens, isForced: options.force === true })
    return limited
  }

  let { failures } = plan
  if (isDryRun) {
    // A dry run also works before there is a cluster.
    await fitToCluster().catch((error: unknown) => {
      if (!(error instanceof ClientError)) throw error
      io.out(`What opens and closes is not known: ${toCommandError(error).text.what}\n`)
    })
    io.out('This was a dry run, so nothing was changed.\n')
  } else {
    const fitted = await fitToCluster()
    failures = [...fitted.failures, ...(await apply(session, fitted, opens))]
  }

  if (failures.length === 0) return
  const hint = 'keep Traefik running until these are solved; the import can be repeated'
  throw new CommandError(exitCodes.error, { what: failures.join('\nerror: '), hint })
}

const isExposing = ([label, value]: [string, string]) =>
  /^traefik\.enable$/i.test(label) && parseGoBool(value.trim())

/**
 * The edge reads the labels of services, but a Traefik without a Swarm provider has ignored them. So if a
 * service has such labels, or may bring them from a Swarm, this adds a constraint that keeps its routes off.
 */
async function withoutNewServices(
  { client, io }: Session,
  plan: ImportPlan,
  { isInSwarm }: FoundTraefik,
): Promise<ImportPlan> {
  if (plan.settings.ServiceConstraints !== undefined) return plan
  if ((await client.call('GET /mesh/edge', { query: { brief: true } })).Enabled) return plan
  const names = (await client.services()).flatMap(({ Spec }) =>
    Object.entries(Spec.Labels ?? {}).some(isExposing) ? Spec.Name : [],
  )
  if (isInSwarm) names.push("the Swarm's services")
  if (names.length === 0) return plan
  io.err(
    `warning: the edge ignores the traefik.* labels of ${listOf(names)}, because this Traefik has no Swarm provider; label a service edge=true to serve it, or serve all with \`meshctl edge update --service-constraints none\`\n`,
  )
  return { ...plan, settings: { ...plan.settings, ServiceConstraints: optIn } }
}

/**
 * Adds the node whose containers get routes, or the failure to find it.
 *
 * @throws CommandError for a second Traefik, whose settings would replace the guards of the first.
 */
async function withNode(
  session: Session,
  engine: HttpClient,
  traefik: FoundTraefik,
  plan: ImportPlan,
): Promise<ImportPlan> {
  const query = { brief: true }
  const { Containers: chosen = [], TraefikReach } = await session.client.call('GET /mesh/edge', {
    query,
  })
  const container = await traefik.findContainer()
  const { ExposedByDefault = false, Network: named = '', Constraints = '' } = plan.containers ?? {}
  // Of a container's networks, Traefik could reach only its own.
  const networks = plan.settings.TraefikReach?.Networks ?? []
  const preferred = networks.includes(named) || networks.includes('host') ? named : ''
  const Network = [...new Set([preferred, ...networks])]
    .filter((it) => it && it !== 'host')
    .join(',')

  // The command that does the same by hand, for the messages below.
  const flags = Object.entries({
    'exposed-by-default': ExposedByDefault,
    network: Network,
    constraints: Constraints,
  }).flatMap(([name, value]) => (value ? ` --containers-opt '${name}=${value}'` : []))
  const Node = await findNodeOf(session, engine, traefik)
  const command = `meshctl edge update --containers-add ${Node ?? 'NODE'}${flags.join('')}`

  if (chosen.length > 0 && (container === null || Node === null)) {
    const text = "Traefik's container is on no known node, so the chosen nodes keep their options"
    session.io.err(`warning: ${text}\n`)
    return { ...plan, settings: { ...plan.settings, ...(TraefikReach && { TraefikReach }) } }
  }
  if (chosen[0] !== undefined && !chosen.some((it) => it.Node === Node)) {
    throw new CommandError(exitCodes.conflict, {
      what: 'the edge serves the containers of another node, so nothing was changed',
      why: 'it has one set of entry points and one dynamic file, and this import would replace their guards',
      hint: `to replace them, first run \`meshctl edge update --containers-rm ${chosen[0].Node}\`; to serve both, add this Traefik's guards and files by hand, and run: ${command}`,
    })
  }

  if (Node !== null) {
    const Containers = [{ Node, ExposedByDefault, Network, Constraints }]
    return { ...plan, settings: { ...plan.settings, Containers } }
  }
  const failure = `containers get no routes yet, because no node is known to run this Traefik; import it on its machine, or run: ${command}`
  return { ...plan, failures: [...plan.failures, failure] }
}

function describe({ settings, containers, dynamicFiles, certificates }: ImportPlan): string[] {
  const stored = storedFormOf(settings)
  const { Acme, Limits = {}, TraefikLabels = {} } = settings
  const own = Object.keys(TraefikLabels).map((label) => label.split('.').slice(2, 4).join('.'))

  const rows = {
    constraint: settings.Constraints?.join(' && '),
    'redirect-https': settings.RedirectHttps,
    'tls-default': settings.TlsDefault,
    'exposed-by-default': settings.ExposedByDefault,
    'insecure-skip-verify': settings.InsecureSkipVerify,
    'default-rule': settings.DefaultRule,
    'rule-syntax': settings.RuleSyntax,
    'service-constraints': settings.ServiceConstraints,
    network: settings.Network,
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
      [Acme.Challenge, Acme.Dns?.Provider, Acme.Email, directoryOf(Acme)].filter(Boolean).join(' '),
    'dynamic files': dynamicFiles.join(' '),
    'its own labels': [...new Set(own)].join(' '),
    certificates: certificates.map(({ name }) => name).join(' '),
  }

  return [
    ...stored.EntryPoints.map(({ Name, Port, Protocol }) =>
      [
        `entry point ${Name}: ${Port}/${Protocol}`,
        ...formatDefaults(defaultsOf(stored, Name)),
      ].join(' '),
    ),
    ...Object.entries(rows).flatMap(([name, value]) => (value ? `${name}: ${value}` : [])),
  ]
}

/** Stores the settings with the secret of the DNS provider. A refusal leaves neither. */
async function saveSettings(
  { client }: Session,
  { settings, credential }: ImportPlan,
): Promise<string[]> {
  const { Acme, ...others } = settings
  const Removed = ['Email', 'Directory', 'CaPem', 'Dns']
  const save = async (body: EdgeChange) => [
    ...(await client.call('POST /mesh/edge', { body })).Warnings,
  ]
  if (Acme?.Dns === undefined || credential === undefined) {
    return save({ ...others, ...(Acme && { Acme: { ...Acme, Removed } }) })
  }
  // A secret cannot change, so other credentials need another name.
  const Secret = `acme-dns-${createHash('sha256').update(credential).digest('hex').slice(0, 6)}`
  const isNew = (await client.call('GET /secrets/{}', Secret).catch(nullIfNotFound)) === null
  const body = { Name: Secret, Data: Buffer.from(credential).toString('base64') }
  if (isNew) await client.call('POST /secrets/create', { body })
  try {
    return await save({ ...others, Acme: { ...Acme, Dns: { ...Acme.Dns, Secret }, Removed } })
  } catch (error) {
    if (isNew && refusalOf(error)) await client.call('DELETE /secrets/{}', Secret)
    throw error
  }
}

/**
 * Stores the plan's settings and certificates, enables the edge if `opens` is set, and returns a
 * failure for each closed route. The certificates come before the edge opens, so that it orders
 * none of them again.
 */
async function apply(session: Session, plan: ImportPlan, opens: boolean): Promise<string[]> {
  const { client, io } = session
  // The plan's notes have the warnings about the files, and enabling repeats the warnings about routes.
  const printed = new Set(plan.notes)
  for (const text of await saveSettings(session, plan)) {
    if (!printed.has(text)) io.err(`warning: ${text}\n`)
    printed.add(text)
  }
  await addCertificates(session, plan.certificates)

  if (!opens) {
    io.out(
      'The settings are saved. Leave Traefik running, and continue with `meshctl import STACK`.\n',
    )
    return []
  }

  try {
    await changeEdge(session, { Enabled: true }, printed)
  } catch (error) {
    const { exitCode, text } = toCommandError(error)
    if (exitCode !== exitCodes.conflict) throw error
    io.out(
      `The settings are saved, but ${text.what}: ${text.why}.\nRemove that service, and run \`meshctl edge enable\`.\n`,
    )
    return []
  }

  const closed = (await client.call('GET /mesh/routes')).filter(({ State }) => State === 'closed')
  if (closed.length + plan.failures.length === 0) {
    io.out(
      'Check `meshctl route ls`, and stop Traefik. The edge opens each port as soon as it is free.\n',
    )
  }
  return closed
    .slice(0, 20)
    .map(({ Name, Problems }) => `route ${Name} is closed: ${Problems.at(-1)}`)
}
