// The filter pipeline that decides whether a node can take a task, modelled on SwarmKit's.
import { addressSpaceOf } from '../allocator/address-space.ts'
import type { Allocator } from '../allocator/allocator.ts'
import { findLocalOverlap } from '../allocator/subnets.ts'
import type { NodeView } from '#model/node.ts'
import { nodeStoppingMessage, type NodeRecord, type Presence } from '#model/observed.ts'
import { findUnsupportedSetting } from '#model/process-runtime.ts'
import { referencesOf } from '#model/secrets/data-reference.ts'
import type { Platform, TaskSpecView } from '#model/task-spec.ts'
import type { TaskView } from '#model/task.ts'
import { findUnsatisfied, normalizeArchitecture } from './constraint.ts'
import { claimGenericResources, type GenericClaim } from './generic-resources.ts'
import type { NodeInfo } from './node-info.ts'

/** These names appear in API responses. */
export type FilterName =
  | 'readiness'
  | 'availability'
  | 'constraint'
  | 'platform'
  | 'runtime'
  | 'network'
  | 'addresses'
  | 'secrets'
  | 'resources'
  | 'host-port'
  | 'max-replicas'

/** A node with its observed state and its current load. */
export interface Candidate {
  readonly node: NodeView
  readonly presence: Presence
  readonly record: NodeRecord | undefined
  readonly isFollowing: boolean
  readonly info: NodeInfo
  /** Absent when only the static filters run. */
  readonly allocator?: Allocator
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
}

/** One check of the pipeline. */
export interface Filter {
  readonly name: FilterName
  /**
   * The result does not depend on the node's health or load, and running tasks must keep passing.
   */
  readonly isStatic: boolean
  /**
   * Returns null if the node passes. A reason names no node, so that equal reasons can be grouped.
   */
  readonly check: (candidate: Candidate, requirements: TaskRequirements) => string | null
}

/** The most basic checks come first, because only the first rejection of a node is reported. */
export const filters: readonly Filter[] = [
  { name: 'readiness', isStatic: false, check: checkReadiness },
  { name: 'availability', isStatic: false, check: checkAvailability },
  { name: 'constraint', isStatic: true, check: checkConstraints },
  { name: 'platform', isStatic: true, check: checkPlatform },
  { name: 'runtime', isStatic: true, check: checkRuntime },
  { name: 'network', isStatic: false, check: checkNetworks },
  { name: 'addresses', isStatic: false, check: checkAddresses },
  { name: 'secrets', isStatic: false, check: checkSecrets },
  { name: 'resources', isStatic: false, check: checkResources },
  { name: 'host-port', isStatic: false, check: checkHostPorts },
  { name: 'max-replicas', isStatic: false, check: checkMaxReplicas },
]

function checkReadiness({ node, presence, record, isFollowing }: Candidate): string | null {
  switch (presence) {
    case 'dead':
    case 'left':
      return 'down'
    case 'unseen':
      return 'not seen yet'
    case 'suspect':
      return 'not responding'
    case 'alive':
      if (!isFollowing) return 'not connected to the managers'
      if (record === undefined) return 'still starting'
      if (record.engineReady) return node.state === 'down' ? 'data path does not work' : null
      return record.message === nodeStoppingMessage
        ? 'being stopped'
        : 'container engine does not respond'
  }
}

function checkAvailability({ node }: Candidate): string | null {
  if (node.availability === 'active') return null
  return node.availability === 'drain' ? 'drained' : 'paused'
}

function checkConstraints({ node }: Candidate, { spec }: TaskRequirements): string | null {
  const failed = findUnsatisfied(node, spec.constraints)
  return failed === undefined ? null : `constraint ${failed} not satisfied`
}

/** The `process` runtime runs programs of the host, so the image's platform does not matter. */
function checkPlatform({ node }: Candidate, { spec }: TaskRequirements): string | null {
  if (node.runtime === 'process' || spec.platforms.length === 0) return null
  if (spec.platforms.some((platform) => matchesPlatform(node, platform))) return null
  const names = spec.platforms.map(({ os, architecture }) => `${os}/${architecture}`)
  return `image is for ${names.join(', ')}`
}

function matchesPlatform(node: NodeView, { os, architecture }: Platform): boolean {
  const isOs = os === '' || os.toLowerCase() === node.platform.os.toLowerCase()
  const nodeArchitecture = normalizeArchitecture(node.platform.architecture)
  return isOs && (architecture === '' || normalizeArchitecture(architecture) === nodeArchitecture)
}

const builtInImage = /^(?:docker\.io\/)?meshd\/whoami(?::[\w.-]+)?(?:@\S+)?$/

/** The `process` runtime cannot run any image except the built-in one. */
function checkRuntime({ node }: Candidate, { spec }: TaskRequirements): string | null {
  if (node.runtime !== 'process') return null
  const hasCommand = spec.command.length > 0 || spec.args.length > 0
  if (!hasCommand && !builtInImage.test(spec.image)) return 'runtime process needs a command'
  const setting = findUnsupportedSetting(spec.settings, spec.logDriver)
  return setting === null ? null : `runtime process has no ${setting}`
}

/** The `process` runtime ignores networks, so such a node needs nothing for them. */
function checkNetworks(
  { node, record, allocator }: Candidate,
  { spec }: TaskRequirements,
): string | null {
  if (spec.overlayIds.length === 0 || node.runtime === 'process' || record === undefined)
    return null
  const { networkError, usableNetworks = [] } = record
  if (networkError !== undefined && !spec.overlayIds.every((id) => usableNetworks.includes(id))) {
    return `no overlay networks (${networkError})`
  }
  if (record.localSubnets === undefined) return 'overlay networks not set up'
  for (const id of spec.overlayIds) {
    const network = allocator?.network(id)
    const local = network && findLocalOverlap(record, addressSpaceOf(network).subnet)
    if (network && local) return `network ${network.Spec.Name} overlaps the local subnet ${local}`
  }
  return null
}

/** It rejects all nodes or none. As a filter, it explains a pending task in the usual way. */
function checkAddresses({ allocator }: Candidate, { spec }: TaskRequirements): string | null {
  const full = spec.overlayIds.find((id) => allocator?.hasFreeAddress(id) === false)
  if (full === undefined) return null
  const name = allocator?.network(full)?.Spec.Name
  return name === undefined ? `network ${full} was removed` : `network ${name} has no free address`
}

function checkSecrets({ record }: Candidate, { spec }: TaskRequirements): string | null {
  if (record?.secretsError === '' || referencesOf(spec.settings).length === 0) return null
  return `no secrets or configs (${record?.secretsError ?? 'not checked yet'})`
}

function checkResources(
  { node, info }: Candidate,
  { spec, replaces }: TaskRequirements,
): string | null {
  const { nanoCpus, memoryBytes } = spec.reservations
  const { resources } = node
  const reserved = info.reservedWithout(replaces)
  if (nanoCpus > 0 && reserved.nanoCpus + nanoCpus > resources.nanoCpus) {
    return 'insufficient CPU'
  }
  if (memoryBytes > 0 && reserved.memoryBytes + memoryBytes > resources.memoryBytes) {
    return 'insufficient memory'
  }
  if (spec.genericResources.size === 0) return null
  const claim = claimOnNode({ node, info }, spec, replaces)
  return claim.kind === 'short' ? `insufficient generic resource ${claim.resource}` : null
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

/** A task that is shutting down still holds its ports. */
function checkHostPorts({ info }: Candidate, { spec, replaces }: TaskRequirements): string | null {
  const taken = spec.hostPorts.find((port) => info.holdsPort(port, replaces))
  if (taken === undefined) return null
  return `host-mode port ${taken.publishedPort}/${taken.protocol} already in use`
}

function checkMaxReplicas(
  { info }: Candidate,
  { serviceId, spec, slot }: TaskRequirements,
): string | null {
  const limit = spec.maxReplicasPerNode
  if (limit === 0 || info.slotCount(serviceId, slot) < limit) return null
  return `max replicas per node (${limit}) reached`
}
