// Turns a submitted spec into the service to store, with the checks that a schema cannot make.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { Clock } from '#mesh/base/clock.ts'
import type { Json } from '#mesh/base/json.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { findUnenforced } from '#model/calls/enforcement.ts'
import { callersLabel } from '#model/labels/callers-label.ts'
import { inSwarmForm } from '#model/formats/swarm-spec-form.ts'
import { toJson } from '#model/catalog-object.ts'
import type { PortConfig, Service, ServiceSpec, UpdateConfig } from '#model/docker.ts'
import { isJob, jobStatusAfterChange } from '#model/jobs/job.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import { pidLabel } from '#model/labels/container-options.ts'
import { scheduleLabel } from '#model/labels/schedule-labels.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { findIneffectiveLabel, parseMeshLabels } from '#model/labels/mesh-labels.ts'
import { isStopped, jobTimeoutLabel } from '#model/labels/service-labels.ts'
import { canaryLabel } from '#model/labels/traffic-labels.ts'
import type { ClusterView } from '#model/observed.ts'
import { formatPortList } from '#model/formats/port-list.ts'
import { hostCommandOf, whoamiImage } from '#model/process-runtime.ts'
import { publishPorts } from '#model/published-ports.ts'
import { rollBack } from '#model/rollback.ts'
import {
  asInactive,
  ingressPortsOf,
  portClaim,
  serviceClaims,
  servicesOf,
  serviceView,
  validateServiceName,
  type ServiceView,
  serviceById,
  withForcedUpdate,
} from '#model/service.ts'
import { modeView } from '#model/service-mode.ts'
import { defaultUpdateConfig, withStoredDefaults, withTaskDefaults } from '#model/task-spec.ts'
import { findLabelConflict } from '#model/traffic/conflicts.ts'
import { validateConstraint } from '#model/cluster/constraint.ts'
import { declaresRoutes } from '#model/cluster/edge.ts'
import { guardLabelsIn, redirectsOf } from '#model/labels/route-declarations.ts'
import { ApiError, badRequest, conflict, notImplemented, tooLarge } from '../server/api-error.ts'
import { inactiveError } from '../server/release-errors.ts'
import type { ApiDeps } from '../server/deps.ts'
import type { Stored } from '../server/lookup.ts'
import {
  failedPrecondition,
  invalidArgument,
  nameError,
  portInUseError,
  rpcError,
  type SwarmError,
} from '../server/swarm-errors.ts'
import { withHeldRoutes } from '#manager/orchestrator/held-routes.ts'
import { withMountsInEffect } from '#manager/orchestrator/specs/changed-mounts.ts'
import { withSpec } from '#manager/orchestrator/specs/with-spec.ts'
import { staysInRelease } from '#model/releases/by-hand.ts'
import { continueUpdate } from '#manager/orchestrator/specs/continue-update.ts'
import { checkHttpLabel } from './check-http-label.ts'
import {
  asRestart,
  isStopOrStart,
  isUnproven,
} from '#manager/orchestrator/specs/rollback-target.ts'
import type { SubmittedSpec } from './service-schema.ts'
import { isWriteBack } from '#model/write-back.ts'
import { findSecretInCommand } from '#model/secrets/secret-variables.ts'

/** A validated service object that has not been written to the catalog yet. */
export interface ServiceDraft {
  readonly claims: readonly string[]
  readonly body: Json
}

/** Returns the view of a service that is not stored yet. Its version and its times are 0. */
export const viewOfDraft = (id: string, draft: ServiceDraft): ServiceView =>
  serviceView({ kind: 'service', id, ...draft, version: 0, createdAtMs: 0, updatedAtMs: 0 })

/** The state in which a spec is checked. */
export interface DraftContext {
  readonly view: ClusterView
  readonly deps: Pick<ApiDeps, 'random' | 'hostCommands'> & { readonly clock: Pick<Clock, 'nowMs'> }
  /** For a dry run: ports of other services that will be free by the time of the write. */
  readonly freedPorts?: readonly PortConfig[]
  /** It is a spec of a release, which the leader writes later. */
  readonly isRelease?: boolean
}

/**
 * Builds a new service, and allocates its published ports.
 *
 * @throws ApiError 400, 403, 409, 413 or 501 if the spec is not acceptable.
 */
export function draftService(spec: ServiceSpec, context: DraftContext): ServiceDraft {
  const problem = validateServiceName(spec.Name)
  if (problem !== null) throw badRequest(problem).asInSwarm(nameError(spec.Name))
  return draft(asStored(spec), null, context)
}

/**
 * Builds the service after an update. That ends an earlier update, unless it replaces no task.
 *
 * @throws ApiError as `draftService` does, and 501 if the name or the mode changes.
 */
export function draftUpdate(
  old: Stored<Service>,
  submitted: SubmittedSpec,
  context: DraftContext,
): ServiceDraft {
  const current = old.body.Spec
  const spec = asStored({ ...submitted, Name: submitted.Name ?? current.Name })
  checkImmutableFields(current, spec)
  const ordered = isWriteBack(submitted) ? withUnsetOrder(spec, current) : spec
  return draft(withMountsInEffect(context.view.catalog, old, ordered), old, context)
}

/** Builds the service with a forced update that keeps its previous spec. */
export function draftRestart(old: Stored<Service>, context: DraftContext): ServiceDraft {
  const forced = draft(withForcedUpdate(old.body.Spec), old, context)
  return { ...forced, body: toJson(asRestart(old.body, viewOfDraft(old.id, forced).body)) }
}

/**
 * Keeps `UpdateConfig.Order` unset if a client only writes back the shown default while it changes
 * something else, as in a scale. The API shows an unset order as `stop-first`, but only an explicit
 * `stop-first` makes a drain stop first.
 */
function withUnsetOrder(spec: ServiceSpec, current: ServiceSpec): ServiceSpec {
  const { UpdateConfig } = current
  if (UpdateConfig === undefined || UpdateConfig.Order) return spec
  const wanted = inSwarmForm('service', spec)
  const shown = inSwarmForm('service', current)
  const isUntouched =
    jsonEqual(wanted.UpdateConfig, shown.UpdateConfig) && !jsonEqual(wanted, shown)
  return isUntouched ? { ...spec, UpdateConfig } : spec
}

/**
 * Builds the service with its previous spec. A second rollback undoes the first, unless the first
 * left a spec that never worked.
 *
 * @throws ApiError 400 without a previous spec, or 409 if its ports are no longer free.
 */
export function draftRollback(old: Stored<Service>, context: DraftContext): ServiceDraft {
  const name = old.body.Spec.Name
  if (old.body.Inactive !== undefined) throw inactiveError(old.body)
  if (old.body.PreviousSpec === undefined) {
    throw badRequest(
      `service ${name} does not have a previous spec`,
      'it has not been updated, or its last update was already rolled back',
    ).asInSwarm(failedPrecondition(`service ${old.id} does not have a previous spec`))
  }

  const { catalog } = context.view
  const nowMs = context.deps.clock.nowMs()
  const service = serviceById(catalog, old.id)
  // A spec without a status has had no tasks yet, so a second rollback may still try it.
  const wasTried = service !== undefined && service.updateStatus !== null
  const rolledBack = rollBack(old.body, {
    id: old.id,
    catalog,
    random: context.deps.random,
    status: {
      State: 'rollback_started',
      StartedAt: formatRfc3339(nowMs),
      Message: 'manually requested rollback',
    },
    isManual: true,
    isUnproven: wasTried && isUnproven(catalog, service, nowMs),
  })
  if (rolledBack.kind === 'refused') {
    throw conflict(`service ${name} cannot be rolled back`, rolledBack.problem)
  }
  checkCallersLabel(rolledBack.body.Spec, old, context.view)
  return { claims: rolledBack.claims, body: toJson(keepGuards(catalog, old, rolledBack.body)) }
}

function draft(
  spec: ServiceSpec,
  old: Stored<Service> | null,
  context: DraftContext,
): ServiceDraft {
  const current = old?.body ?? null
  checkSize(spec)
  checkPlacement(spec)
  checkJob(spec)
  checkSecretVariables(spec)
  checkMountPaths(spec, current?.Spec)
  if (current?.Spec.Labels?.[pidLabel] === undefined) checkHostPids(spec, context.view)
  if (context.deps.hostCommands === 'deny') checkHostCommand(spec)

  const ports = allocatePorts(spec, current, context)
  checkPortRanges(ports)
  checkLabels(spec, ports)
  checkRouteOptions(spec)
  checkCallersLabel(spec, old, context.view)

  const { catalog } = context.view
  const nowMs = context.deps.clock.nowMs()
  const jobStatus = isJob(spec.Mode) ? jobStatusAfterChange(spec, current, { nowMs }) : undefined
  const body = withSpec(catalog, current, { spec, ports, jobStatus })

  const wanted = viewOfDraft(old?.id ?? 'new', { claims: [], body: toJson(body) })
  checkTrafficLabels(wanted)
  checkHttpLabel(context.view, wanted)
  checkHostUdpPorts(wanted, old ? serviceById(context.view.catalog, old.id) : undefined)
  const amended = old === null ? body : continueUpdate(context.view.catalog, old.id, body, nowMs)
  checkCanaryKeepsLabel(amended)
  const next = current === null || context.isRelease ? amended : besideRelease(current, amended)
  const guarded = next.Inactive === undefined ? keepGuards(catalog, old, next) : next
  return { claims: serviceClaims(next), body: toJson(guarded) }
}

/**
 * Returns the service after a person's write, with what releases have made of it.
 *
 * @throws ApiError 409 for the start of an inactive service, whose code would run beside the set that serves.
 */
function besideRelease(current: Service, next: Service): Service {
  const { Deploy, Inactive } = current
  const member = Deploy && staysInRelease(current, next.Spec) ? { ...next, Deploy } : next
  if (Inactive === undefined) return member

  if (isStopOrStart(current.Spec, next.Spec)) throw inactiveError(current)
  return isStopped(next.Spec.Labels) ? asInactive(member, Inactive) : next
}

function keepGuards(
  catalog: CatalogReader,
  old: { readonly id: string } | null,
  next: Service,
): Service {
  const before = old && serviceById(catalog, old.id)
  return before ? withHeldRoutes(catalog, before, next) : next
}

function allocatePorts(
  spec: ServiceSpec,
  current: Service | null,
  { view, deps, freedPorts = [] }: DraftContext,
): readonly PortConfig[] {
  const published = publishPorts({
    catalog: view.catalog,
    wanted: spec.EndpointSpec?.Ports ?? [],
    current: [...(current?.Endpoint.Ports ?? []), ...(current?.Stable?.Ports ?? []), ...freedPorts],
    random: deps.random,
  })
  if (published.kind === 'published') return published.ports
  throw badRequest(published.problem, undefined, 'choose another published port').asInSwarm(
    portError(spec, view),
  )
}

/** Swarm's error for a port that is published twice, or by another service in the other mode. */
function portError({ Name, EndpointSpec }: ServiceSpec, view: ClusterView): SwarmError | null {
  const fixed = (EndpointSpec?.Ports ?? []).filter(({ PublishedPort }) => PublishedPort)
  const modes = new Map(
    fixed.map(({ Protocol = 'tcp', PublishedPort = 0, PublishMode = 'ingress' }) => [
      portClaim(Protocol, PublishedPort),
      PublishMode,
    ]),
  )
  if (modes.size < fixed.length) {
    return invalidArgument('EndpointSpec: duplicate published ports provided')
  }
  for (const other of servicesOf(view.catalog).filter(({ name }) => name !== Name)) {
    const taken = other.ports.find(({ protocol, publishedPort, publishMode }) => {
      const wanted = modes.get(portClaim(protocol, publishedPort))
      return wanted !== undefined && wanted !== publishMode
    })
    if (taken !== undefined) return portInUseError(taken.publishedPort, other, taken.publishMode)
  }
  return null
}

/**
 * Maximum number of characters in the formatted list of a service's target ports. A task record of
 * 16 KiB holds two such lists. The limit allows 1,000 separate ports.
 */
const maxPortListLength = 6000

function checkPortRanges(ports: readonly PortConfig[]): void {
  const routed = ports.filter(({ PublishMode }) => PublishMode !== 'host')
  const list = formatPortList(routed.map(({ TargetPort }) => TargetPort))
  if (list.length <= maxPortListLength) return
  throw badRequest(
    `the target ports form ${list.split(',').length} separate ranges, which is too many`,
    'nodes exchange the open ports of each task in a record of limited size',
    'use consecutive target ports',
  )
}

function checkLabels({ Labels: labels = {} }: ServiceSpec, ports: readonly PortConfig[]): void {
  const text = parseMeshLabels(labels).problems[0]?.text ?? findIneffectiveLabel(labels, ports)
  if (text !== null) throw notImplemented(`label ${text}`)
}

function checkRouteOptions({ Labels: labels = {}, TaskTemplate }: ServiceSpec): void {
  const redirects = redirectsOf(labels)
  if (typeof redirects === 'string') throw badRequest(`label ${redirects}`)

  const misplaced = guardLabelsIn(TaskTemplate.ContainerSpec.Labels).find((it) => !(it in labels))
  if (misplaced === undefined || !declaresRoutes(labels)) return
  throw badRequest(
    `${misplaced} is a label of the containers, not of the service`,
    'the site would be served without this guard',
    'move it under deploy.labels, or set it with --label',
  )
}

/** Refuses a new `mesh.callers` that would not be enforced. */
function checkCallersLabel(
  { Labels, TaskTemplate }: ServiceSpec,
  old: Stored<Service> | null,
  view: ClusterView,
): void {
  const value = Labels?.[callersLabel]
  if (value === undefined && TaskTemplate.ContainerSpec.Labels?.[callersLabel] !== undefined) {
    throw badRequest(
      `${callersLabel} is a label of the containers, not of the service`,
      'the service would accept every caller',
      'move it under deploy.labels, or set it with --label',
    )
  }
  if (value === undefined || value === old?.body.Spec.Labels?.[callersLabel]) return

  const why = old && value !== '*' && findUnenforced(view, { id: old.id, name: old.body.Spec.Name })
  if (why) throw conflict(`a node cannot enforce ${callersLabel}`, why, 'repair or drain that node')
}

/** Refuses a new UDP port whose clients would all look like the node itself, unless a label chooses that. */
function checkHostUdpPorts(wanted: ServiceView, before: ServiceView | undefined): void {
  const known = before === undefined ? [] : hostUdpPortsOf(before)
  const port = hostUdpPortsOf(wanted).find((each) => !known.includes(each))
  if (port === undefined) return
  throw badRequest(
    `on the host's network, every client of port ${port}/udp would appear as 127.0.0.1`,
    'a program that trusts local clients would serve the internet',
    `publish no port, and let clients reach the program's own; or add the label mesh.ingress.${port}.client-address=hide`,
  )
}

/** Lists the UDP ports that a service on the host's network publishes without `client-address=hide`. */
function hostUdpPortsOf(service: ServiceView): number[] {
  const networks = service.body.Spec.TaskTemplate.Networks ?? []
  if (!networks.some(({ Target }) => Target === 'host')) return []
  return ingressPortsOf(service)
    .filter(({ protocol }) => protocol === 'udp')
    .map(({ publishedPort }) => publishedPort)
    .filter((port) => service.mesh.ingress.get(port)?.hidesClientAddress !== true)
}

function checkTrafficLabels(service: ServiceView): void {
  const found = findLabelConflict(service)
  if (found !== null) {
    throw badRequest(`label ${found.label} cannot work on this service`, found.why, found.hint)
  }
}

function checkCanaryKeepsLabel({ Spec: { Name, Labels }, Stable }: Service): void {
  if (Stable === undefined || Stable.IsSuperseded || Labels?.[canaryLabel] !== undefined) return
  throw conflict(
    `label ${canaryLabel} cannot be removed while a canary of ${Name} is on trial`,
    'the new version would get all traffic without having passed its steps',
    `first run \`meshctl service promote --full ${Name}\` or \`meshctl service rollback ${Name}\``,
  )
}

function checkSecretVariables({ TaskTemplate }: ServiceSpec): void {
  const secret = findSecretInCommand(TaskTemplate.ContainerSpec)
  if (secret === undefined) return
  throw badRequest(
    `a command cannot read the secret ${secret}`,
    'the program would get the template as its text',
    'put the template into a variable, and pass that with `sh -c`',
  )
}

function checkPlacement({ TaskTemplate: { Placement: placement } }: ServiceSpec): void {
  const problems = (placement?.Constraints ?? []).map(validateConstraint)
  const problem = problems.find((candidate) => candidate !== null)
  if (problem !== undefined) throw badRequest(`invalid service spec: ${problem}`)
}

/**
 * Refuses the label for the host's PID namespace unless the cluster allows privileged services. A
 * monitor that saw only its own processes would report a healthy node, so a warning is not enough.
 */
function checkHostPids({ Labels }: ServiceSpec, { catalog }: ClusterView): void {
  if (Labels?.[pidLabel] !== 'host') return
  if (clusterOf(catalog)?.allowsPrivileged) return
  throw badRequest(
    `label ${pidLabel} needs a cluster that allows privileged services`,
    'its tasks would see all processes of their nodes',
    'run `meshctl cluster update --allow-privileged`',
  )
}

function checkJob({ Mode, UpdateConfig, Labels }: ServiceSpec): void {
  if (isJob(Mode) && UpdateConfig !== undefined) {
    throw badRequest(
      'jobs may not have an update config',
      'an update runs the whole job again',
      'remove update_config or the --update-* flags',
    ).asInSwarm(invalidArgument('Jobs may not have an update config'))
  }
  const label = [scheduleLabel, jobTimeoutLabel].find((one) => Labels?.[one] !== undefined)
  if (!isJob(Mode) && label !== undefined) {
    throw badRequest(
      `label ${label} needs a job`,
      undefined,
      'use the mode replicated-job or global-job',
    )
  }
}

function checkHostCommand({ TaskTemplate: { ContainerSpec: container } }: ServiceSpec): void {
  const denied = hostCommandOf({
    image: container.Image,
    argv: [...(container.Command ?? []), ...(container.Args ?? [])],
    healthTest: container.Healthcheck?.Test ?? [],
  })
  if (denied === null) return
  throw new ApiError({
    status: 403,
    code: 'api/host-commands-denied',
    what: `this cluster runs only the built-in image ${whoamiImage}, not ${denied}`,
    why: "without containers, a task's commands would run directly on this machine, with the privileges of meshd",
    hint: 'start `meshd dev` with --runtime docker for containers, or with --allow-host-commands',
  })
}

const immutable = (what: string): ApiError =>
  notImplemented(what, 'create a new service, and remove this one').asInSwarm(
    rpcError('Unimplemented', what),
  )

/** Refuses a change of a service's name or mode, as Swarm does. */
function checkImmutableFields(current: ServiceSpec, wanted: ServiceSpec): void {
  if (modeView(wanted.Mode).kind !== modeView(current.Mode).kind) {
    throw immutable('service mode change is not allowed')
  }
  if (wanted.Name !== current.Name) throw immutable('renaming services is not supported')
}

const maxSpecBytes = 512 * 1024

/**
 * Refuses a spec above `maxSpecBytes`, because every manager keeps the spec in memory and in its
 * Raft log.
 */
function checkSize(spec: ServiceSpec): void {
  const bytes = Buffer.byteLength(JSON.stringify(spec))
  if (bytes <= maxSpecBytes) return
  throw tooLarge(
    `the service spec is ${Math.ceil(bytes / 1024)} KB, the limit is ${maxSpecBytes / 1024} KB`,
    'put large data in the image or in a volume',
  )
}

/** Fills in the effective values of unset fields, for the `insertDefaults` parameter. */
export function withDefaults(spec: ServiceSpec): ServiceSpec {
  return {
    ...spec,
    TaskTemplate: withTaskDefaults(spec.TaskTemplate),
    // A client must be able to write the result back, and a job may not have an update config.
    ...(!isJob(spec.Mode) && { UpdateConfig: { ...defaultUpdateConfig, ...spec.UpdateConfig } }),
    RollbackConfig: { ...defaultUpdateConfig, ...spec.RollbackConfig },
  }
}

const asStored = (spec: ServiceSpec): ServiceSpec =>
  withDefaultMode({
    ...spec,
    TaskTemplate: withStoredDefaults(spec.TaskTemplate),
    ...(spec.UpdateConfig && { UpdateConfig: asStoredRollout(spec.UpdateConfig) }),
    ...(spec.RollbackConfig && { RollbackConfig: asStoredRollout(spec.RollbackConfig) }),
  })

/**
 * Normalises an update or rollback config as Go reads it. An absent parallelism is 0, which means
 * all, and a monitor period of 0 counts as absent.
 */
const asStoredRollout = ({ Monitor, ...config }: UpdateConfig): UpdateConfig => ({
  Parallelism: 0,
  ...config,
  ...(Monitor && { Monitor }),
})

/**
 * Fills in the defaults of a spec's mode. The default mode is one replica. It is stored explicitly,
 * because Docker's CLI reads it back.
 */
export function withDefaultMode(spec: ServiceSpec): ServiceSpec {
  if (spec.Mode?.Global !== undefined || spec.Mode?.GlobalJob !== undefined) return spec
  if (spec.Mode?.ReplicatedJob !== undefined) {
    const { MaxConcurrent = 1, TotalCompletions = MaxConcurrent } = spec.Mode.ReplicatedJob
    return { ...spec, Mode: { ReplicatedJob: { MaxConcurrent, TotalCompletions } } }
  }
  const replicas = spec.Mode?.Replicated?.Replicas ?? 1
  return { ...spec, Mode: { Replicated: { Replicas: replicas } } }
}

/**
 * Refuses a new mount whose path has a control character. A path names its data in plans, listings and
 * hints, where a line break or an escape sequence could pose as meshd's own words.
 */
function checkMountPaths(spec: ServiceSpec, current: ServiceSpec | undefined): void {
  const known = current === undefined ? [] : mountPathsOf(current)
  const path = mountPathsOf(spec).find((it) => /\p{Cc}/u.test(it) && !known.includes(it))
  if (path === undefined) return
  const what = `the path ${JSON.stringify(path)} of a mount has a control character`
  throw badRequest(what, undefined, 'rename it, or mount a link to it')
}

const mountPathsOf = ({ TaskTemplate }: ServiceSpec): string[] =>
  (TaskTemplate.ContainerSpec.Mounts ?? []).flatMap(({ Source = '', Target }) => [Source, Target])
