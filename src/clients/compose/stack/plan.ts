// Decides what a deployment changes, from a stack and the state of the cluster.
import { namespaceLabel, type IpamConfig, type KeptPath, type ServiceSpec } from '#model/docker.ts'
import type { DataKind } from '#model/secrets/data-object.ts'
import { mapReferences } from '#model/secrets/data-reference.ts'
import { withReplicas } from '#model/service.ts'
import { isJob } from '#model/jobs/job.ts'
import { modeView } from '#model/service-mode.ts'
import type { Diagnostics } from '../syntax/diagnostics.ts'
import { describeColocation } from './colocation.ts'
import { withDefaultRestart } from './default-restart.ts'
import { isStopOrder, withJobReruns } from './dependencies.ts'
import { withFileAttributes } from './file-attributes.ts'
import { warnOfHostAccess } from './host-warnings.ts'
import { describeKeptPaths } from './deploy-notes.ts'
import { withEarlyStops } from './early-stops.ts'
import type { Stack, StackNetwork, StackService } from './stack.ts'
import { scaleLabel } from '#model/labels/traffic-labels.ts'
import { predefinedNetworks } from '#model/network.ts'
import { describeSpecChange, specChanges, type SpecChange } from '#model/spec-changes.ts'

/** A service of the cluster, as the API lists it. */
export interface DeployedService {
  readonly ID: string
  readonly Spec: ServiceSpec
  readonly KeptPaths?: readonly KeptPath[]
  readonly JobStatus?: { readonly State?: string; readonly IsOutdated?: true }
  readonly Traffic?: { readonly SpecReplicas?: number }
  readonly ServiceStatus?: { readonly RunningTasks: number } | undefined
  readonly Deploy?: { readonly HoldsGuard?: true }
  /** It is outside the set that serves, and has no port. */
  readonly Inactive?: string
}

/** A network of the cluster or of the node's engine, as the API lists it. */
export interface DeployedNetwork {
  readonly Id: string
  readonly Name: string
  readonly Scope: string
  readonly Internal?: boolean
  readonly Attachable?: boolean
  readonly IPAM?: { readonly Config?: readonly IpamConfig[] | null }
}

/** A secret or config after the managers have compared its content. */
export interface DeployedData {
  readonly kind: DataKind
  readonly name: string
  /**
   * The name as the cluster spells it. Names are found without regard to case, but a reference must
   * have the stored spelling.
   */
  readonly storedName: string
  /** The version that services are to use. Empty if it is not created yet. */
  readonly id: string
  readonly outcome: 'created' | 'rotated' | 'relabelled' | 'unchanged'
  /** Whether the object would get new content, although another stack or a user has created it. */
  readonly isForeign?: boolean
  /** Whether it stands for a large copy whose blob the managers lack. */
  readonly needsUpload?: boolean
}

/** The current state of the cluster, with which a plan compares the stack. */
export interface DeployedState {
  /** The stack's services, and the other services whose names or ports the stack may want. */
  readonly services: readonly DeployedService[]
  readonly networks: readonly DeployedNetwork[]
  /**
   * The secrets and configs that the stack names. An external object that does not exist is absent.
   */
  readonly data: readonly DeployedData[]
  /**
   * The caller is a releaser, which sees only what its stacks use. An external object that is not
   * listed may then exist, and the API refuses the service that adds it.
   */
  readonly isConfined?: boolean
}

/** What happens to one service of the stack. */
export interface ServiceStep extends StackService {
  /**
   * What the deployment does with the service. `rerun` is for an unchanged job whose last run
   * failed or preceded a rotation, or that runs before or after a changed service.
   */
  readonly action: 'create' | 'update' | 'rerun' | 'keep'
  /** The id of the service. Empty if it does not exist. */
  readonly id: string
  readonly changes: readonly SpecChange[]
  /** The names of the jobs and databases before which the service stops. */
  readonly stopsBefore?: readonly string[]
  /** What the step does to kept anonymous volumes and to shared ones, as lines of the plan. */
  readonly volumeNotes?: readonly string[]
}

/** The changes of a deployment, in the order in which they are made. */
export interface StackPlan {
  /** Services of the stack that the files no longer define. They are removed only when pruning. */
  readonly orphans: readonly DeployedService[]
  /** The networks to create. */
  readonly networks: readonly StackNetwork[]
  readonly data: readonly DeployedData[]
  readonly services: readonly ServiceStep[]
}

/** Makes the plan. What would make the deployment fail halfway is an error in `diagnostics`. */
export function planDeployment(
  stack: Stack,
  state: DeployedState,
  options: { readonly prunes: boolean },
  diagnostics: Diagnostics,
): StackPlan {
  const names = new Set(stack.services.map(({ spec }) => spec.Name))
  const others = state.services.filter(({ Spec }) => !names.has(Spec.Name))
  const orphans = others
    .filter(({ Spec }) => Spec.Labels?.[namespaceLabel] === stack.name)
    .filter(({ Spec }) => !stack.inactiveNames.includes(Spec.Name))
  const staying = options.prunes ? others.filter((each) => !orphans.includes(each)) : others
  const serving = state.services.filter(({ Inactive }) => Inactive === undefined)
  checkPorts(
    stack,
    staying.filter((it) => serving.includes(it)),
    diagnostics,
  )

  for (const { kind, name, spec, at } of stack.data) {
    const stored = state.data.find((each) => each.kind === kind && each.name === name)
    if (stored?.isForeign === true) {
      diagnostics.error(
        at,
        `the ${kind} ${name} has other content and is not part of this stack; declare it as external, or run \`meshctl ${kind} rotate ${name} FILE\``,
      )
    }
    if (spec === null && stored === undefined && !state.isConfined) {
      diagnostics.error(
        at,
        `the external ${kind} ${name} does not exist; run \`meshctl ${kind} create ${name} FILE\``,
      )
    }
  }

  const networks = stack.networks.filter((it) => isToBeCreated(it, stack, state, diagnostics))
  const steps = withPortOrder(stack, serving, diagnostics).map((service) =>
    planService(service, stack, state, diagnostics),
  )
  const withReruns = withJobReruns(steps, stack.services)
  const services = stack.isSwarmCompatible ? withReruns : withEarlyStops(withReruns, serving)
  return { orphans, networks, data: state.data, services }
}

function isToBeCreated(
  { name, spec, at }: StackNetwork,
  { isSwarmCompatible }: Stack,
  state: DeployedState,
  diagnostics: Diagnostics,
): boolean {
  const named = state.networks.filter(({ Name }) => Name === name)
  if (spec === null) {
    const isKnown =
      named.some(({ Scope }) => Scope === 'swarm') || predefinedNetworks.includes(name)
    if (!isKnown && !state.isConfined) {
      diagnostics.error(
        at,
        `the external network ${name} does not exist in the cluster; run \`meshctl network create ${name}\``,
      )
    }
    return false
  }

  const current = named.find(({ Scope }) => Scope === 'swarm')
  if (current === undefined && named.length > 0) {
    diagnostics.error(
      at,
      `this node has a local network named ${name}, as \`docker compose up\` creates; run \`docker network rm ${name}\` there, or give this one another name`,
    )
  }
  if (current === undefined) return true

  // An existing network is never changed, so only report how it differs.
  const subnets = current.IPAM?.Config?.map(({ Subnet }) => Subnet) ?? []
  const isSame =
    Boolean(current.Internal) === Boolean(spec.Internal) &&
    Boolean(current.Attachable) === Boolean(spec.Attachable) &&
    (spec.IPAM?.Config ?? []).every(({ Subnet }) => !Subnet || subnets.includes(Subnet))
  if (spec.Internal && !current.Internal && !isSwarmCompatible) {
    diagnostics.error(at, `the network ${name} exists and is not internal; give it another name`)
  } else if (!isSame) {
    diagnostics.warn(
      at,
      `the network ${name} exists with other settings, and keeps them; to change them, give it another name`,
    )
  }
  return false
}

const ingressPortsOf = ({ EndpointSpec }: ServiceSpec): string[] =>
  (EndpointSpec?.Ports ?? [])
    .filter(({ PublishedPort, PublishMode }) => PublishedPort && PublishMode !== 'host')
    .map(({ PublishedPort, Protocol }) => `${PublishedPort}/${Protocol || 'tcp'}`)

const portHolders = (services: readonly DeployedService[]): Map<string, string> =>
  new Map(services.flatMap(({ Spec }) => ingressPortsOf(Spec).map((port) => [port, Spec.Name])))

function checkPorts(
  stack: Stack,
  others: readonly DeployedService[],
  diagnostics: Diagnostics,
): void {
  const holders = portHolders(others)
  for (const { spec, at } of stack.services) {
    for (const port of ingressPortsOf(spec)) {
      const holder = holders.getOrInsert(port, spec.Name)
      if (holder !== spec.Name) {
        diagnostics.error(at, `port ${port} is already published by ${holder}`)
      }
    }
  }

  for (const { spec, at } of stack.services) {
    for (const { PublishedPort, Protocol, PublishMode } of spec.EndpointSpec?.Ports ?? []) {
      const port = `${PublishedPort}/${Protocol || 'tcp'}`
      const holder = PublishMode === 'host' ? holders.get(port) : undefined
      if (holder !== undefined) {
        diagnostics.error(at, `port ${port} is already published by ${holder}`)
      }
    }
  }
}

/**
 * Returns the stack's services with added dependencies: a service that takes over a port waits for
 * the update of the port's holder. It is an error if the holder already waits for that service, as
 * when two services swap their ports.
 */
function withPortOrder(
  { services }: Stack,
  deployed: readonly DeployedService[],
  diagnostics: Diagnostics,
): StackService[] {
  const awaited = new Map(services.map(({ spec, dependencies }) => [spec.Name, [...dependencies]]))
  const waitsFor = (first: string, second: string): boolean => {
    const reached = new Set([first])
    for (const name of reached) {
      for (const { service } of awaited.get(name) ?? []) reached.add(service)
    }
    return reached.has(second)
  }

  const holders = portHolders(deployed.filter(({ Spec }) => awaited.has(Spec.Name)))
  return services.map((service) => {
    const { Name } = service.spec
    const dependencies = awaited.get(Name) ?? []
    for (const port of ingressPortsOf(service.spec)) {
      const holder = holders.get(port) ?? Name
      if (holder === Name || dependencies.some((each) => each.service === holder)) continue
      if (!waitsFor(holder, Name)) {
        dependencies.push({ service: holder, condition: 'service_started', isRequired: true })
      } else {
        diagnostics.error(
          service.at,
          `${holder} cannot release port ${port} before ${Name} is deployed; deploy the stack without that port first`,
        )
      }
    }
    return { ...service, dependencies }
  })
}

/** Fills in what Compose does where the files say nothing, as far as that leaves a deployed service as it is. */
const withDefaults = (service: StackService, stack: Stack, current?: ServiceSpec): StackService =>
  withFileAttributes(withDefaultRestart(service, current), stack, current)

const modeOf = ({ Mode }: ServiceSpec): string => modeView(Mode).kind

function planService(
  written: StackService,
  stack: Stack,
  state: DeployedState,
  diagnostics: Diagnostics,
): ServiceStep {
  const { Name } = written.spec
  const current = state.services.find(({ Spec }) => Spec.Name === Name)
  const served = current?.Inactive === undefined ? current?.Spec : undefined
  const service = stack.isSwarmCompatible ? written : withDefaults(written, stack, served)
  const spec = withReferences(service.spec, state.data, current?.Spec.TaskTemplate.ForceUpdate)
  warnOfHostAccess(service, served, diagnostics)
  const sharing = describeColocation(spec, served)
  if (current === undefined) {
    return { ...service, spec, action: 'create', id: '', changes: [], volumeNotes: sharing }
  }

  const remedy = `remove it first with \`meshctl service rm ${Name}\``
  if (current.Spec.Labels?.[namespaceLabel] !== stack.name) {
    diagnostics.error(
      service.at,
      `the service ${Name} exists and is not part of this stack; ${remedy}`,
    )
  } else if (modeOf(current.Spec) !== modeOf(spec)) {
    diagnostics.error(
      service.at,
      `the mode of ${Name} cannot change from ${modeOf(current.Spec)} to ${modeOf(spec)}; ${remedy}`,
    )
  }

  if (served === undefined) {
    return { ...service, spec, action: 'create', id: current.ID, changes: [] }
  }

  const changes = specChanges(
    withNetworkNames(comparableSpec(current, spec), state.networks),
    withNetworkNames(spec, state.networks),
  ).filter((change) => !isJob(spec.Mode) || !isStopOrder(change))
  const { State, IsOutdated = false } = current.JobStatus ?? {}
  const needsRun = (State === 'failed' || IsOutdated) && !spec.Labels?.['mesh.job.schedule']
  const ifUnchanged = needsRun ? 'rerun' : 'keep'
  // A guard that an unfinished deploy still holds goes when this one has succeeded.
  const action = changes.length > 0 || current.Deploy?.HoldsGuard ? 'update' : ifUnchanged
  const volumeNotes = [...describeKeptPaths(current, spec), ...sharing]
  return { ...service, spec, action, id: current.ID, changes, volumeNotes }
}

/**
 * Returns the deployed spec with the replica count to compare with `wanted`. The API shows the
 * current count of a service that sleeps or scales, which is no difference.
 */
function comparableSpec({ Spec, Traffic }: DeployedService, wanted: ServiceSpec): ServiceSpec {
  const stored = Traffic?.SpecReplicas ?? Spec.Mode?.Replicated?.Replicas
  if (stored === undefined) return Spec
  const count = wanted.Mode?.Replicated?.Replicas ?? 1
  const scales = [Spec, wanted].every(({ Labels }) => Labels?.[scaleLabel] !== undefined)
  return withReplicas(Spec, scales && stored > 0 && count > 0 ? count : stored) ?? Spec
}

/** Fills in the versions of secrets and configs, and keeps the counter of forced updates. */
function withReferences(
  spec: ServiceSpec,
  data: readonly DeployedData[],
  ForceUpdate = 0,
): ServiceSpec {
  const { TaskTemplate } = mapReferences(spec, (kind, name) => {
    const stored = data.find((each) => each.kind === kind && each.name === name)
    return { id: stored?.id ?? '', name: stored?.storedName ?? name }
  })
  return { ...spec, TaskTemplate: { ...TaskTemplate, ForceUpdate } }
}

/** Replaces the ids of networks in a spec by their names, as `specChanges` needs them. */
export function withNetworkNames(
  spec: ServiceSpec,
  networks: readonly DeployedNetwork[],
): ServiceSpec {
  const Networks = (spec.TaskTemplate.Networks ?? []).map((attachment) => ({
    ...attachment,
    Target: networks.find(({ Id }) => Id === attachment.Target)?.Name ?? attachment.Target,
  }))
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, Networks } }
}

const dataVerbs = { created: 'create', rotated: 'rotate', relabelled: 'relabel' } as const

/** Describes a plan, one line for each change. It is empty if the plan changes nothing. */
export function describePlan(plan: StackPlan, { prunes }: { readonly prunes: boolean }): string[] {
  return [
    ...(prunes ? plan.orphans : []).map(({ Spec }) => `remove service ${Spec.Name}`),
    ...plan.networks.map(({ name }) => `create network ${name}`),
    ...plan.data.flatMap(({ kind, name, outcome }) =>
      outcome === 'unchanged' ? [] : `${dataVerbs[outcome]} ${kind} ${name}`,
    ),
    ...plan.services.flatMap((step) => {
      const { action, spec, changes } = step
      if (action === 'keep') return []
      const details = changes.map((change) => `  ${describeSpecChange(change)}`)
      return [
        `${action} ${modeOf(spec).endsWith('-job') ? 'job' : 'service'} ${spec.Name}`,
        ...details,
        ...(step.volumeNotes ?? []).map((note) => `  ${note}`),
        ...(step.stopsBefore ?? []).map((name) => `  it stops before ${name}, and starts after it`),
        ...(beginsStartFirst(step) ? [startFirstNote] : []),
      ]
    }),
  ]
}

const startFirstNote =
  '  its updates start the new task beside the old task; if the program must not run twice, set `order: stop-first` in deploy.update_config'

/** Whether a step makes a service start-first, although its file names no order. */
function beginsStartFirst({ action, spec, written, changes }: ServiceStep): boolean {
  const isDefault =
    spec.UpdateConfig?.Order === 'start-first' && !written.deploy?.update_config?.order
  const isNew = action === 'create' || changes.some(({ field }) => field === 'UpdateConfig.Order')
  return isDefault && isNew
}
