// Decides what `node add` and `node upgrade` do to which machine. It performs no I/O.
import { isOlderRelease, isTooFarApart, skewRule } from '#mesh/base/version-skew.ts'
import { humanBytes } from '#model/formats/units.ts'
import type { ApiNode } from '#model/responses/objects.ts'
import type { ApiInfo } from '#model/responses/system.ts'
import { conflictError } from '../session/command-error.ts'
import { nodeName } from '../session/session.ts'

/** What `node add` finds out about a machine by logging in. */
export interface MachineFacts {
  readonly bootId: string
  readonly hostname: string
  /** The IP address at which its sshd was reached. */
  readonly address: string
  /** The CPU architecture by Debian's name, such as `amd64`. Null without dpkg or systemd. */
  readonly architecture: string | null
  /** The free space on the fullest disk to which an install writes. */
  readonly freeBytes: number
  readonly hasDaemon: boolean
  /** Whether dpkg knows the package meshd. False without meshd, or with meshd from the tarball. */
  readonly hasPackage: boolean
}

/** A machine that the user has named. `info` is null if it has no meshd. */
export interface NamedMachine extends MachineFacts {
  readonly name: string
  readonly info: ApiInfo | null
}

interface JoinPlan<Machine> {
  /** The machines among `joins` that need the package. */
  readonly installs: readonly Machine[]
  /** The machines that are in no cluster, in the user's order. */
  readonly joins: readonly Machine[]
}

/**
 * The free disk space that an install needs: room for the package, its unpacked files, and an
 * engine.
 */
const minFreeBytes = 2 ** 30

/**
 * Decides which machines join the cluster, and which of them get the package.
 *
 * @param nodes - The cluster's nodes; empty if there is no cluster yet.
 * @param version - The version of the package.
 * @throws CommandError (conflict) if a machine cannot get that version, or belongs elsewhere.
 */
export function planJoins<Machine extends NamedMachine>(
  machines: readonly Machine[],
  nodes: readonly ApiNode[],
  version: string,
): JoinPlan<Machine> {
  requireOneCluster(machines, nodes)
  const joins = machines.filter((machine) => nodeOf(machine, nodes) === undefined)
  const installs = findInstalls(joins, version)
  if (joins.length > 0) {
    requireNearVersions(nodes, version)
    requireNoOlderManager(
      nodes,
      version,
      "run `meshctl node upgrade` first, or use the meshctl or a --package of the cluster's version",
    )
  }
  return { installs, joins }
}

/**
 * Returns the machines that lack `version`, in the order of their upgrade: managers first, and the
 * leader as the last manager, so that there is only one election.
 *
 * @throws CommandError (conflict) if a machine cannot get that version, or is not in the cluster.
 */
export function planUpgrades<Machine extends NamedMachine>(
  machines: readonly Machine[],
  nodes: readonly ApiNode[],
  version: string,
): Machine[] {
  requireOneCluster(machines, nodes)
  const outsider = machines.find((machine) => nodeOf(machine, nodes) === undefined)
  if (outsider !== undefined) {
    const hint = `leave it out, or run \`meshctl node add ${outsider.name}\``
    throw conflictError(`${outsider.name} is not in the cluster`, hint)
  }

  const upgrades = findInstalls(machines, version)
  const managerStatusOf = (machine: Machine) => nodeOf(machine, nodes)?.ManagerStatus
  requireNearVersions(nodes, version)
  if (!upgrades.every(managerStatusOf)) {
    const named = new Set(machines.map((machine) => nodeOf(machine, nodes)))
    const leftOut = nodes.filter((node) => !named.has(node))
    requireNoOlderManager(
      leftOut,
      version,
      'name every manager too, because managers are upgraded first',
    )
  }

  const rankOf = (machine: Machine): number => {
    const status = managerStatusOf(machine)
    return status === undefined ? 2 : Number(status.Leader === true)
  }
  return upgrades.toSorted((a, b) => rankOf(a) - rankOf(b))
}

const nodeOf = ({ info }: NamedMachine, nodes: readonly ApiNode[]): ApiNode | undefined =>
  nodes.find(({ ID }) => ID === info?.Swarm.NodeID)

/** Checks that each machine is a distinct node or in no cluster. */
function requireOneCluster(machines: readonly NamedMachine[], nodes: readonly ApiNode[]): void {
  const byNode = Map.groupBy(machines, (machine) => nodeOf(machine, nodes))
  for (const { name, info } of byNode.get(undefined) ?? []) {
    if (info === null || info.Swarm.LocalNodeState === 'inactive') continue
    const hint = 'select its cluster with --context; a new context needs one of its managers too'
    throw conflictError(`${name} belongs to another cluster, or was removed from a cluster`, hint)
  }

  for (const [node, same] of byNode) {
    if (node === undefined || same.length === 1) continue
    const what = `${same.map(({ name }) => name).join(' and ')} claim to be the node ${nodeName(node)}`
    throw conflictError(what, `name only the machine at ${node.Status.Addr}`)
  }
}

/** Returns the machines that lack `version`, and refuses a machine that cannot get it. */
function findInstalls<Machine extends NamedMachine>(
  machines: readonly Machine[],
  version: string,
): Machine[] {
  const installs = machines.filter(({ info }) => info?.Mesh.Version !== version)
  for (const machine of installs) requireInstallable(machine, version)
  return installs
}

function requireNearVersions(nodes: readonly ApiNode[], version: string): void {
  const distant = nodes.find((node) => isTooFarApart(versionOf(node), version))
  if (distant === undefined) return
  throw conflictError(
    describeSkew(distant, version),
    `use the meshctl or a --package of another version: ${skewRule}`,
  )
}

function requireNoOlderManager(nodes: readonly ApiNode[], version: string, hint: string): void {
  const older = nodes.find((node) => node.ManagerStatus && isOlderRelease(versionOf(node), version))
  if (older !== undefined) throw conflictError(describeSkew(older, version), hint)
}

const versionOf = ({ Description }: ApiNode): string => Description.MeshVersion ?? ''

const describeSkew = (node: ApiNode, version: string): string =>
  `${nodeName(node)} runs meshd ${versionOf(node)}, and the package is ${version}`

/**
 * Checks that the machine's daemon does not wait for its unlock key.
 *
 * @throws CommandError (conflict) if it is locked, as after an interrupted upgrade.
 */
export function requireUnlocked({ name, info }: NamedMachine): void {
  if (info?.Swarm.LocalNodeState === 'locked') {
    throw conflictError(`${name} is locked`, `run \`meshctl -H ssh://${name} swarm unlock\``)
  }
}

function requireInstallable(machine: NamedMachine, version: string): void {
  const { name, info, freeBytes } = machine
  if (info !== null && isNewer(info.Mesh.Version, version)) {
    const what = `${name} runs meshd ${info.Mesh.Version}, which is newer than ${version}`
    const hint =
      'use a newer meshctl or --package, or see "Going back" in docs/operate/upgrading.md'
    throw conflictError(what, hint)
  }
  if (machine.architecture === null || (machine.hasDaemon && !machine.hasPackage)) {
    const what = `${name} lacks dpkg or systemd, or runs meshd from the tarball`
    throw conflictError(what, `start the tarball of ${version} there, and repeat this command`)
  }
  if (freeBytes < minFreeBytes) {
    const what = `${name} has ${humanBytes(freeBytes)} of free disk space, and needs ${humanBytes(minFreeBytes)}`
    throw conflictError(what, 'make room in /usr/lib, /var/lib and /var/tmp')
  }
}

/** Compares semantic versions. A pre-release comes before its release. */
export function isNewer(left: string, right: string): boolean {
  if (left.startsWith(`${right}-`)) return false
  return right.startsWith(`${left}-`) || left.localeCompare(right, 'en', { numeric: true }) > 0
}

/**
 * Returns how many of the joining machines become managers. Three managers survive the loss of any one.
 * Two survive no loss and fail twice as often as one, so a single manager stays alone until there can be three.
 */
export const countNewManagers = (managers: number, joining: number): number =>
  managers + joining >= 3 ? Math.max(3 - managers, 0) : 0

/** Returns a warning for each joining machine whose host name a node or an earlier machine has. */
export function findNameClashes(
  joins: readonly NamedMachine[],
  nodes: readonly ApiNode[],
): string[] {
  const holders = new Map(
    nodes.map((node) => [
      node.Description.Hostname.toLowerCase(),
      `the node at ${node.Status.Addr}`,
    ]),
  )
  return joins.flatMap(({ name, info, hostname: ownName }) => {
    const hostname = info?.Name ?? ownName
    const holder = holders.getOrInsert(hostname.toLowerCase(), name)
    if (holder === name) return []
    return `${name} has the host name ${hostname}, as ${holder} has, so commands and constraints cannot tell them apart; run \`hostnamectl set-hostname NAME\` there, and restart meshd`
  })
}

/** Returns a warning if a node is newer than the package, as after `apt upgrade`. Otherwise it returns null. */
export function describeOutdatedPackage(nodes: readonly ApiNode[], version: string): string | null {
  const newer = nodes.find((node) => isNewer(versionOf(node), version))
  if (newer === undefined) return null
  return `${describeSkew(newer, version)}; afterwards, run \`node upgrade\` with the meshctl of the newer version`
}

/** Returns the workers that none of the machines admits to be. A machine that seems new may be such a worker. */
export const findUnnamedWorkers = (
  machines: readonly NamedMachine[],
  nodes: readonly ApiNode[],
): ApiNode[] =>
  nodes.filter(
    ({ ID, Spec }) =>
      Spec.Role === 'worker' && !machines.some(({ info }) => info?.Swarm.NodeID === ID),
  )
