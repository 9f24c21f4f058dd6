// The filter pipeline that decides whether a node can take a task, modelled on SwarmKit's.
import type { NodeId } from '#mesh/base/ids.ts'
import { addressSpaceOf } from '../allocator/address-space.ts'
import type { Allocator } from '../allocator/allocator.ts'
import { findLocalOverlap } from '../allocator/subnets.ts'
import { diskFaultLabel } from '#model/cluster/disk-fault.ts'
import { whyCannotEnforce, type RestrictedServices } from '#model/calls/enforcement.ts'
import { quoteShellWord } from '#model/formats/shell-words.ts'
import type { NodeView } from '#model/node.ts'
import type { NodeRecord, Presence } from '#model/observed.ts'
import { awaitStartHint } from '#model/remedies.ts'
import { findUnsupportedSetting } from '#model/process-runtime.ts'
import { referencesOf } from '#model/secrets/data-reference.ts'
import type { Platform, TaskSpecView } from '#model/task-spec.ts'
import type { TaskView } from '#model/task.ts'
import {
  findUnsatisfied,
  normalizeArchitecture,
  parseConstraint,
} from '#model/cluster/constraint.ts'
import { quote } from '#mesh/base/mesh-error.ts'
import { showNodeError } from '#model/node-errors.ts'
import { claimGenericResources, type GenericClaim } from './generic-resources.ts'
import type { NodeInfo } from './node-info.ts'

/** The name of each scheduling filter. These names appear in API responses. */
export type FilterName =
  | 'readiness'
  | 'availability'
  | 'constraint'
  | 'platform'
  | 'runtime'
  | 'volume'
  | 'network'
  | 'addresses'
  | 'secrets'
  | 'resources'
  | 'host-port'
  | 'max-replicas'
  | 'disk'

/** A node with its observed state and its current load. */
export interface Candidate {
  readonly node: NodeView
  readonly presence: Presence
  readonly record: NodeRecord | undefined
  readonly isFollowing: boolean
  /** By service id, the number of its tasks here whose successor is assigned to another node. */
  readonly outgoing?: ReadonlyMap<string, number> | undefined
  readonly info: NodeInfo
  /** The allocator of network addresses. Absent when only the static filters run. */
  readonly allocator?: Allocator
  /** Absent when only the static filters run. */
  readonly restricted?: RestrictedServices
}

/** What the filters need to know about the task to schedule. */
export interface TaskRequirements {
  readonly serviceId: string
  readonly spec: TaskSpecView
  /** 0 for a global service, or for a slot that does not exist yet. */
  readonly slot: number
  /**
   * A task that terminates before this one starts. Its reservations and host ports count as free.
   */
  readonly replaces?: TaskView | undefined
  readonly data?: DataPlacement | null
}

/** Where its volumes and bind mounts let a task run. `src/manager/homes` derives it. */
export interface DataPlacement {
  /** Why no node may take the task now. */
  readonly wait?: FilterRejection
  /** The only node that may take the task. `reason` says which volume is there. */
  readonly home?: FilterRejection & { readonly node: NodeId }
  readonly check: (node: NodeView) => FilterRejection | null
  /** If one of these nodes fits, no other is chosen. */
  readonly preferred: readonly NodeId[]
  /** These nodes are chosen only if no other node fits. `preferred` comes first. */
  readonly avoided?: ReadonlySet<NodeId>
  /** The nodes for the data of the task's stack. Among the preferred nodes with room, they come first. */
  readonly stackNodes?: readonly NodeId[]
}

/** Why a filter rejects a node. */
export interface FilterRejection {
  /** Why the node is rejected. The text names no node, so that equal reasons can be grouped. */
  readonly reason: string
  /** What the operator can try. */
  readonly hint: string
  /** The volumes that cause the rejection. */
  readonly volumes?: readonly string[]
  /** The rejection ends by itself, and needs no action of the operator. */
  readonly isRoutine?: boolean
  /** `reason` completes the sentence "the node is". */
  readonly isNodeState?: boolean
}

/** A filter's rejection of a node, or null if the node passes. */
type CheckResult = FilterRejection | null

/** One check of the pipeline. */
export interface Filter {
  readonly name: FilterName
  /**
   * Whether the result is independent of the node's health and load. Running tasks must keep
   * passing such a filter.
   */
  readonly isStatic: boolean
  readonly check: (candidate: Candidate, requirements: TaskRequirements) => CheckResult
}

/**
 * The filters that a node must pass to get a task, in order. The most basic checks come first,
 * because only the first rejection of a node is reported.
 */
export const filters: readonly Filter[] = [
  { name: 'readiness', isStatic: false, check: checkReadiness },
  { name: 'availability', isStatic: false, check: checkAvailability },
  { name: 'constraint', isStatic: true, check: checkConstraints },
  { name: 'platform', isStatic: true, check: checkPlatform },
  { name: 'runtime', isStatic: true, check: checkRuntime },
  { name: 'volume', isStatic: false, check: checkData },
  { name: 'network', isStatic: false, check: checkNetworks },
  { name: 'network', isStatic: false, check: checkGuards },
  { name: 'addresses', isStatic: false, check: checkAddresses },
  { name: 'secrets', isStatic: false, check: checkSecrets },
  { name: 'resources', isStatic: false, check: checkResources },
  { name: 'host-port', isStatic: false, check: checkHostPorts },
  { name: 'max-replicas', isStatic: false, check: checkMaxReplicas },
  // Last, because the scheduler can overrule it for a node that passes all the others.
  { name: 'disk', isStatic: false, check: checkDisk },
]

/** The hint for a cluster that needs more nodes. */
export const joinHint = 'add a node: meshctl swarm join-token worker prints the command for it'

/** The rejection of a node that is not ready. */
export const notReady = (reason: string): FilterRejection => ({
  reason,
  hint: `see meshctl node ls; or ${joinHint}`,
  isNodeState: true,
})

/** The rejection of a node with a part that does not work. */
const brokenPart = (reason: string): FilterRejection => ({
  ...notReady(reason),
  isNodeState: false,
})

const nodeStarting: FilterRejection = {
  reason: 'still starting',
  hint: awaitStartHint,
  isRoutine: true,
  isNodeState: true,
}

/** The rejection of a node whose availability is not `active`. */
export const notActive = (reason: 'drained' | 'paused'): FilterRejection => ({
  reason,
  hint: 'meshctl node update --availability active NODE lets a node take tasks again',
  isNodeState: true,
})

/**
 * Whether a node's daemon has yet to find out if it can run a task. A daemon reports its engine, its
 * networks and its folder for secrets one after the other, and until then none of them is a fault.
 */
export function isStartingFor(record: NodeRecord | undefined, spec: TaskSpecView): boolean {
  if (record === undefined) return true
  if (!record.engineReady) return record.phase === 'starting'
  const { isCheckingSecrets, localSubnets, networkError, description } = record
  if (isCheckingSecrets && referencesOf(spec.settings).length > 0) return true
  const needsNetworks = spec.overlayIds.length > 0 && description.Runtime !== 'process'
  return needsNetworks && localSubnets === undefined && networkError === undefined
}

function checkReadiness(
  { node, presence, record, isFollowing }: Candidate,
  { spec }: TaskRequirements,
): CheckResult {
  switch (presence) {
    case 'dead':
    case 'left':
      return notReady('down')
    case 'unseen':
      return notReady('not seen yet')
    case 'suspect':
      return notReady('not responding')
    case 'alive':
      if (!isFollowing) return notReady('not connected to the managers')
      if (record === undefined || isStartingFor(record, spec)) return nodeStarting
      if (record.engineReady) {
        return node.state === 'down' ? brokenPart('data path does not work') : null
      }
      return record.phase === 'stopping'
        ? notReady('being stopped')
        : brokenPart('container engine does not respond')
  }
}

function checkDisk({ record }: Candidate): CheckResult {
  if (record?.diskFault === undefined) return null
  const hint = 'meshctl doctor names the disk, and what to do about it'
  return { reason: diskFaultLabel(record.diskFault), hint }
}

function checkAvailability({ node }: Candidate): CheckResult {
  if (node.availability === 'active') return null
  return notActive(node.availability === 'drain' ? 'drained' : 'paused')
}

function checkConstraints({ node }: Candidate, { spec }: TaskRequirements): CheckResult {
  const failed = findUnsatisfied(node, spec.constraints)
  if (failed === undefined) return null
  const wanted = parseConstraint(failed)
  const label = wanted?.isNegated === false && wanted.key.match(/^node\.labels\.(.+)/)?.[1]
  const hint = label
    ? `meshctl node update --label-add ${quoteShellWord(`${label}=${wanted.value}`)} NODE makes a node fit`
    : 'meshctl node inspect --pretty NODE shows the values that a constraint can match'
  return { reason: `constraint ${failed} not satisfied`, hint }
}

/**
 * Rejects a node whose platform the image is not built for. The `process` runtime runs programs of
 * the host, so the image's platform does not matter.
 */
function checkPlatform({ node }: Candidate, { spec }: TaskRequirements): CheckResult {
  if (node.runtime === 'process' || spec.platforms.length === 0) return null
  if (spec.platforms.some((platform) => matchesPlatform(node, platform))) return null
  const names = spec.platforms.map(({ os, architecture }) => `${os}/${architecture}`)
  const hint = 'use an image for the platform of the nodes'
  return { reason: `image is for ${names.join(', ')}`, hint }
}

function matchesPlatform(node: NodeView, { os, architecture }: Platform): boolean {
  const isOs = os === '' || os.toLowerCase() === node.platform.os.toLowerCase()
  const nodeArchitecture = normalizeArchitecture(node.platform.architecture)
  return isOs && (architecture === '' || normalizeArchitecture(architecture) === nodeArchitecture)
}

const builtInImage = /^(?:docker\.io\/)?meshd\/whoami(?::[\w.-]+)?(?:@\S+)?$/

/**
 * Rejects a node with the `process` runtime if the task has no command, or has a setting that the
 * runtime lacks. That runtime cannot run any image except the built-in one.
 */
function checkRuntime({ node }: Candidate, { spec }: TaskRequirements): CheckResult {
  if (node.runtime !== 'process') return null
  const hasCommand = spec.command.length > 0 || spec.args.length > 0
  const hint = 'start nodes with --runtime docker'
  if (!hasCommand && !builtInImage.test(spec.image)) {
    const reason = 'runtime process needs a command'
    return { reason, hint: `give the command to run after the image, or ${hint}` }
  }
  const setting = findUnsupportedSetting(spec.settings, spec.logDriver)
  return setting === null ? null : { reason: `runtime process has no ${setting}`, hint }
}

function checkData({ node }: Candidate, { data }: TaskRequirements): CheckResult {
  if (!data) return null
  const { wait, home, check } = data
  if (wait !== undefined) return wait
  return home === undefined || home.node === node.id
    ? check(node)
    : { reason: home.reason, hint: home.hint }
}

/**
 * Rejects a node that cannot attach the task to its overlay networks. The `process` runtime ignores
 * networks, so such a node needs nothing for them.
 */
function checkNetworks(
  { node, record, allocator }: Candidate,
  { spec }: TaskRequirements,
): CheckResult {
  if (spec.overlayIds.length === 0 || node.runtime === 'process' || record === undefined) {
    return null
  }

  const hint =
    'overlay networks need a meshd that runs as root, /dev/net/tun, nftables and conntrack'
  const { networkError, usableNetworks = [] } = record
  if (networkError !== undefined && !spec.overlayIds.every((id) => usableNetworks.includes(id))) {
    return {
      reason: `no overlay networks (${showNodeError(networkError, record.networkRemedy)})`,
      hint,
    }
  }

  for (const id of spec.overlayIds) {
    const network = allocator?.network(id)
    const local = network && findLocalOverlap(record, addressSpaceOf(network).subnet)
    if (!network || !local) continue
    return {
      reason: `network ${network.Spec.Name} overlaps the local subnet ${local}`,
      hint: 'create the network again with another subnet, or remove that address or network from the node',
    }
  }
  return null
}

function checkGuards(
  { node, record, restricted }: Candidate,
  { serviceId, spec }: TaskRequirements,
): CheckResult {
  if (spec.overlayIds.length === 0) return null
  const reason = whyCannotEnforce(node, record)
  if (reason === null || !restricted?.needsEnforcement(serviceId, spec.overlayIds)) return null
  return {
    reason: `cannot enforce mesh.callers or network isolate (${reason})`,
    hint: 'repair that node, or let the service run on another node',
  }
}

/**
 * Rejects all nodes if a network of the task has no free address or was removed. It is a filter so
 * that it explains a pending task in the usual way.
 */
function checkAddresses({ allocator }: Candidate, { spec }: TaskRequirements): CheckResult {
  const full = spec.overlayIds.find((id) => allocator?.hasFreeAddress(id) === false)
  if (full === undefined) return null
  const name = allocator?.network(full)?.Spec.Name
  if (name === undefined) {
    const hint = 'take the network off the service with meshctl service update --network-rm'
    return { reason: `network ${full} was removed`, hint }
  }
  const hint = 'scale a service on that network down, or move it to a network with a larger subnet'
  return { reason: `network ${name} has no free address`, hint }
}

function checkSecrets({ record }: Candidate, { spec }: TaskRequirements): CheckResult {
  if (!record?.secretsError || referencesOf(spec.settings).length === 0) return null
  return {
    reason: `no secrets or configs (${quote(record.secretsError)})`,
    hint: 'start meshd with --secrets-dir set to a tmpfs that the engine sees under the same path',
  }
}

function checkResources(
  { node, info }: Candidate,
  { spec, replaces }: TaskRequirements,
): CheckResult {
  const { nanoCpus, memoryBytes } = spec.reservations
  const { resources } = node
  const reserved = info.reservedWithout(replaces)
  if (nanoCpus > 0 && reserved.nanoCpus + nanoCpus > resources.nanoCpus) {
    return { reason: 'insufficient CPU', hint: `reserve less, or ${joinHint}` }
  }
  if (memoryBytes > 0 && reserved.memoryBytes + memoryBytes > resources.memoryBytes) {
    return { reason: 'insufficient memory', hint: `reserve less, or ${joinHint}` }
  }
  if (spec.genericResources.size === 0) return null
  const claim = claimOnNode({ node, info }, spec, replaces)
  if (claim.kind !== 'short') return null
  const hint = "reserve less, or add it to node-generic-resources in an engine's daemon.json"
  return { reason: `insufficient generic resource ${claim.resource}`, hint }
}

/** Picks the generic resources of a task on a node. Those of `replaces` count as free. */
export const claimOnNode = (
  { node, info }: Pick<Candidate, 'node' | 'info'>,
  spec: TaskSpecView,
  replaces: TaskView | undefined,
): GenericClaim =>
  claimGenericResources(
    spec.genericResources,
    node.body.Description.Resources.GenericResources ?? [],
    info.genericWithout(replaces),
  )

/**
 * Rejects a node on which a host-mode port of the task is in use. A task that is shutting down
 * still holds its ports.
 */
function checkHostPorts({ info }: Candidate, { spec, replaces }: TaskRequirements): CheckResult {
  const taken = spec.hostPorts.find((port) => info.holdsPort(port, replaces))
  if (taken === undefined) return null
  return {
    reason: `host-mode port ${taken.publishedPort}/${taken.protocol} already in use`,
    hint: 'publish another port, or use ingress mode, in which tasks on one node can share a port',
  }
}

function checkMaxReplicas(
  { info }: Candidate,
  { serviceId, spec, slot }: TaskRequirements,
): CheckResult {
  const limit = spec.maxReplicasPerNode
  if (limit === 0 || info.slotCount(serviceId, slot) < limit) return null
  const hint = `raise --replicas-max-per-node, or ${joinHint}`
  return { reason: `max replicas per node (${limit}) reached`, hint }
}
