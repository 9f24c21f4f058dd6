// Decides what a deployment changes, from a stack and the state of the cluster.
import type { IpamConfig, ServiceSpec } from '../../model/docker.ts'
import type { DataKind } from '../../model/secrets/data-object.ts'
import type { Diagnostics } from '../syntax/diagnostics.ts'
import { namespaceLabel } from './container-spec.ts'
import { predefinedNetworks } from './service-spec.ts'
import { specChanges, type SpecChange } from './spec-changes.ts'
import type { Stack, StackNetwork, StackService } from './stack.ts'

/** A service of the cluster, as the API lists it. */
export interface DeployedService {
  readonly ID: string
  readonly Spec: ServiceSpec
  readonly JobStatus?: { readonly State?: string }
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
  /** Names are found without regard to case, but a reference must have the stored one. */
  readonly storedName: string
  /** The version that services are to use. Empty if it is not created yet. */
  readonly id: string
  readonly outcome: 'created' | 'rotated' | 'relabelled' | 'unchanged'
}

/** What a plan depends on. */
export interface DeployedState {
  /** All services, also those of other stacks. */
  readonly services: readonly DeployedService[]
  readonly networks: readonly DeployedNetwork[]
  /** Those that the stack names. An external one that does not exist is absent. */
  readonly data: readonly DeployedData[]
}

/** What happens to one service of the stack. */
export interface ServiceStep extends StackService {
  /** `rerun` is for an unchanged job whose last run failed. */
  readonly action: 'create' | 'update' | 'rerun' | 'keep'
  /** Empty for `create`. */
  readonly id: string
  readonly changes: readonly SpecChange[]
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
  const orphans = others.filter(({ Spec }) => Spec.Labels?.[namespaceLabel] === stack.name)
  checkPorts(
    stack,
    options.prunes ? others.filter((each) => !orphans.includes(each)) : others,
    diagnostics,
  )
  for (const { kind, name, spec, at } of stack.data) {
    if (spec === null && !state.data.some((each) => each.kind === kind && each.name === name))
      diagnostics.error(
        at,
        `the external ${kind} ${name} does not exist; run \`meshctl ${kind} create ${name} FILE\``,
      )
  }
  return {
    orphans,
    networks: stack.networks.filter((network) => isToBeCreated(network, state, diagnostics)),
    data: state.data,
    services: stack.services.map((service) => planService(service, stack, state, diagnostics)),
  }
}

function isToBeCreated(
  { name, spec, at }: StackNetwork,
  state: DeployedState,
  diagnostics: Diagnostics,
): boolean {
  const named = state.networks.filter(({ Name }) => Name === name)
  if (spec === null) {
    if (!named.some(({ Scope }) => Scope === 'swarm') && !predefinedNetworks.includes(name))
      diagnostics.error(
        at,
        `the external network ${name} does not exist in the cluster; run \`meshctl network create ${name}\``,
      )
    return false
  }
  const current = named.find(({ Scope }) => Scope === 'swarm')
  if (current === undefined && named.length > 0)
    diagnostics.error(
      at,
      `this node has a local network named ${name}, as \`docker compose up\` creates; run \`docker network rm ${name}\` there, or give this one another name`,
    )
  if (current === undefined) return true
  const subnets = current.IPAM?.Config?.map(({ Subnet }) => Subnet) ?? []
  const isSame =
    Boolean(current.Internal) === Boolean(spec.Internal) &&
    Boolean(current.Attachable) === Boolean(spec.Attachable) &&
    (spec.IPAM?.Config ?? []).every(({ Subnet }) => !Subnet || subnets.includes(Subnet))
  if (!isSame)
    diagnostics.warn(
      at,
      `the network ${name} exists with other settings, and keeps them; to change them, give it another name`,
    )
  return false
}

const ingressPortsOf = ({ EndpointSpec }: ServiceSpec): string[] =>
  (EndpointSpec?.Ports ?? [])
    .filter(({ PublishedPort, PublishMode }) => PublishedPort && PublishMode !== 'host')
    .map(({ PublishedPort, Protocol }) => `${PublishedPort}/${Protocol || 'tcp'}`)

function checkPorts(
  stack: Stack,
  others: readonly DeployedService[],
  diagnostics: Diagnostics,
): void {
  const holders = new Map(
    others.flatMap(({ Spec }) => ingressPortsOf(Spec).map((port) => [port, Spec.Name])),
  )
  for (const { spec, at } of stack.services) {
    for (const port of ingressPortsOf(spec)) {
      const holder = holders.getOrInsert(port, spec.Name)
      if (holder !== spec.Name)
        diagnostics.error(at, `port ${port} is already published by ${holder}`)
    }
  }
}

function modeOf({ Mode = {} }: ServiceSpec): string {
  if (Mode.ReplicatedJob !== undefined) return 'replicated-job'
  if (Mode.GlobalJob !== undefined) return 'global-job'
  return Mode.Global === undefined ? 'replicated' : 'global'
}

function planService(
  service: StackService,
  stack: Stack,
  state: DeployedState,
  diagnostics: Diagnostics,
): ServiceStep {
  const { Name } = service.spec
  const current = state.services.find(({ Spec }) => Spec.Name === Name)
  const spec = withReferences(service.spec, state.data, current?.Spec.TaskTemplate.ForceUpdate)
  if (current === undefined) return { ...service, spec, action: 'create', id: '', changes: [] }
  const remedy = `remove it first with \`meshctl service rm ${Name}\``
  if (current.Spec.Labels?.[namespaceLabel] !== stack.name)
    diagnostics.error(
      service.at,
      `the service ${Name} exists and is not part of this stack; ${remedy}`,
    )
  else if (modeOf(current.Spec) !== modeOf(spec))
    diagnostics.error(
      service.at,
      `the mode of ${Name} cannot change from ${modeOf(current.Spec)} to ${modeOf(spec)}; ${remedy}`,
    )
  const changes = specChanges(
    withNetworkNames(current.Spec, state.networks),
    withNetworkNames(spec, state.networks),
  )
  const hasFailed = current.JobStatus?.State === 'failed' && !spec.Labels?.['mesh.schedule']
  const action = changes.length > 0 ? 'update' : hasFailed ? 'rerun' : 'keep'
  return { ...service, spec, action, id: current.ID, changes }
}

/** Fills in the versions of secrets and configs, and keeps the counter of forced updates. */
function withReferences(
  spec: ServiceSpec,
  data: readonly DeployedData[],
  ForceUpdate = 0,
): ServiceSpec {
  const find = (kind: DataKind, name: string) =>
    data.find((each) => each.kind === kind && each.name === name) ?? { id: '', storedName: name }
  const container = spec.TaskTemplate.ContainerSpec
  const Secrets = container.Secrets?.map((each) => {
    const { id, storedName } = find('secret', each.SecretName)
    return { ...each, SecretID: id, SecretName: storedName }
  })
  const Configs = container.Configs?.map((each) => {
    const { id, storedName } = find('config', each.ConfigName)
    return { ...each, ConfigID: id, ConfigName: storedName }
  })
  const ContainerSpec = { ...container, ...(Secrets && { Secrets }), ...(Configs && { Configs }) }
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec, ForceUpdate } }
}

function withNetworkNames(spec: ServiceSpec, networks: readonly DeployedNetwork[]): ServiceSpec {
  const Networks = (spec.TaskTemplate.Networks ?? []).map((attachment) => ({
    ...attachment,
    Target: networks.find(({ Id }) => Id === attachment.Target)?.Name ?? attachment.Target,
  }))
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, Networks } }
}

const changeSigns = { added: '+', removed: '-', changed: '~' } as const
const dataVerbs = { created: 'create', rotated: 'rotate', relabelled: 'relabel' } as const

/** Describes a plan, one line for each change. It is empty if the plan changes nothing. */
export function describePlan(plan: StackPlan, { prunes }: { readonly prunes: boolean }): string[] {
  return [
    ...(prunes ? plan.orphans : []).map(({ Spec }) => `remove service ${Spec.Name}`),
    ...plan.networks.map(({ name }) => `create network ${name}`),
    ...plan.data.flatMap(({ kind, name, outcome }) =>
      outcome === 'unchanged' ? [] : `${dataVerbs[outcome]} ${kind} ${name}`,
    ),
    ...plan.services.flatMap(({ action, spec, changes }) => {
      if (action === 'keep') return []
      const details = changes.map(
        ({ kind, field, detail }) =>
          `  ${changeSigns[kind]} ${field}${detail === null ? '' : `: ${detail}`}`,
      )
      return [
        `${action} ${modeOf(spec).endsWith('-job') ? 'job' : 'service'} ${spec.Name}`,
        ...details,
      ]
    }),
  ]
}
