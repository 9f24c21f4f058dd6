// What `node add`, `upgrade` and `uninstall` need of a machine, and how far they believe it.
import type { HostPort } from '#mesh/base/host-port.ts'
import type { ApiNode } from '#model/responses/objects.ts'
import type { ReleaseSource } from '#platform/runtime/paths.ts'
import type { MeshClient } from '../../api-client/mesh-client.ts'
import { conflictError, usageError } from '../session/command-error.ts'
import type { CliContext } from '../session/context-store.ts'
import type { HeartbeatIo } from './heartbeat.ts'
import { requireUnlocked, type MachineFacts, type NamedMachine } from './node-plan.ts'

/** A login that is root or may use sudo. Its methods throw `CommandError`. */
export interface MachineLogin extends Disposable {
  /** `[USER@]HOST[:PORT]`, as the user wrote it. */
  readonly name: string
  /** The client for the machine's daemon. It connects on the first call, and needs `grantAccess`. */
  readonly client: MeshClient
  /** Creates a client that works without `grantAccess`. sudo may log its traffic. */
  openPrivilegedClient(): MeshClient
  /** Prints a line of progress. */
  report(text: string): void
  /** Logs in and collects the facts. It asks for sudo's password if needed, and changes nothing. */
  inspect(): Promise<MachineFacts>
  /** Returns how a TCP connection from the machine fails. Null if it succeeds, or cannot be tried. */
  testPort(address: HostPort): Promise<'refused' | 'unanswered' | null>
  /** Returns the IP address from which the machine connects to `host`, or null if it cannot tell. */
  sourceAddressFor(host: string): Promise<string | null>
  /** Installs the package at a local path, or meshctl's own version from its release. That starts or restarts the daemon. */
  install(source: string | ReleaseSource): Promise<void>
  /** Purges the package. */
  uninstall(): Promise<void>
  /** Lets the login open the daemon's socket. */
  grantAccess(): Promise<void>
}

/** Opens the connections to machines and clusters. Tests replace it. */
export interface MachineConnector {
  openLogin(name: string, io: HeartbeatIo): MachineLogin
  openCluster(context: CliContext): MeshClient
}

export type InspectedMachine = NamedMachine & { readonly ssh: MachineLogin }

/**
 * Collects the facts of each machine, and the state of its daemon. It takes one machine at a time,
 * because ssh and sudo may ask questions.
 *
 * @throws CommandError if a machine is locked, or is named twice.
 */
export async function inspectMachines(
  logins: readonly MachineLogin[],
): Promise<InspectedMachine[]> {
  const machines: InspectedMachine[] = []
  for (const ssh of logins) {
    const facts = await ssh.inspect()
    const same = machines.find(({ bootId }) => bootId === facts.bootId)
    if (same) throw usageError(`${same.name} and ${ssh.name} are the same machine`)

    using client = ssh.openPrivilegedClient()
    const info = facts.hasDaemon ? await client.call('GET /info') : null
    ssh.report(info === null ? 'has no meshd yet' : `runs meshd ${info.Mesh.Version}`)
    machines.push({ ...facts, name: ssh.name, info, ssh })
  }
  machines.forEach(requireUnlocked)
  return machines
}

/**
 * Returns whether a machine is a manager of the cluster. A worker could report a manager's id, so
 * the machine must also know the managers' join token.
 *
 * @throws CommandError (conflict) if the machine and the cluster disagree.
 */
export async function verifyManager(
  cluster: MeshClient,
  nodes: readonly ApiNode[],
  { name, info, ssh }: InspectedMachine,
): Promise<boolean> {
  const isListed = nodes.some(
    ({ ID, Spec }) => ID === info?.Swarm.NodeID && Spec.Role === 'manager',
  )
  const isClaimed = info?.Swarm.ControlAvailable === true
  if (!isListed && !isClaimed) return false

  if (isListed && isClaimed) {
    using own = ssh.openPrivilegedClient()
    const [known, actual] = await Promise.all([own.call('GET /swarm'), cluster.call('GET /swarm')])
    if (known.JoinTokens.Manager === actual.JoinTokens.Manager) return true
  }
  throw conflictError(
    `${name} and the cluster disagree on whether it is a manager`,
    'if its role has just changed, repeat this command; otherwise do not trust that machine',
  )
}

/**
 * Returns the machines that are managers of the cluster.
 *
 * @throws CommandError (conflict) if a machine and the cluster disagree.
 */
export async function findManagers(
  client: MeshClient,
  nodes: readonly ApiNode[],
  machines: readonly InspectedMachine[],
): Promise<InspectedMachine[]> {
  const managers: InspectedMachine[] = []
  for (const machine of machines) {
    // The plan refuses the nodes of other clusters.
    const isMember = nodes.some(({ ID }) => ID === machine.info?.Swarm.NodeID)
    if (isMember && (await verifyManager(client, nodes, machine))) managers.push(machine)
  }
  return managers
}
