// The conditions on which `node add` and its undo go on to their next step.
import { formatHostPort, parseHostPort, type HostPort } from '#mesh/base/host-port.ts'
import { oneLine, printable } from '#mesh/base/mesh-error.ts'
import { describeClosed } from '#model/diagnosis/filtered-port.ts'
import type { ReportedFinding } from '#model/diagnosis/report.ts'
import type { ApiNode } from '#model/responses/objects.ts'
import { isTransient } from '../../api-client/client-error.ts'
import type { MeshClient } from '../../api-client/mesh-client.ts'
import { CommandError, conflictError, exitCodes, toCommandError } from '../session/command-error.ts'
import { nodeName, type CliIo, type Session } from '../session/session.ts'
import type { InspectedMachine } from './machine.ts'

const pollMs = 1000
/**
 * Longest wait for a node to be ready with the new version. It covers the handover of the ingress
 * on a busy machine.
 */
export const nodeTimeoutMs = 600_000
/** How long a daemon may take to answer, and the doctor's errors to clear, after a change. */
export const settleMs = 45_000
/** How long a wait lasts before its reason is printed. */
const explainAfterMs = 15_000

/** Repeats `check` while it throws a `CommandError` or the daemon is unavailable. Finally throws that error. */
export async function retryFor<T>(io: CliIo, ms: number, check: () => Promise<T>): Promise<T> {
  let isExplained = false
  for (const startedMs = io.nowMs(); ; await io.sleep(pollMs)) {
    try {
      return await check()
    } catch (error) {
      const mayPass = error instanceof CommandError || isTransient(error)
      const waitedMs = io.nowMs() - startedMs
      if (!mayPass || waitedMs >= ms) throw error

      if (isExplained || waitedMs < explainAfterMs) continue
      const { what, why } = toCommandError(error).text
      io.err(`waiting: ${oneLine(why || what)}\n`)
      isExplained = true
    }
  }
}

/** Returns why a node does not yet serve with `version`, or null if it does. */
export function explainUnready(node: ApiNode, version: string): string | null {
  const { State, Message = '' } = node.Status
  if (State !== 'ready' || node.Mesh.IsHandingOver) return Message || `it is ${State}`
  if (node.ManagerStatus?.Reachability === 'unreachable') return 'the managers do not reach it'
  return node.Description.MeshVersion === version ? null : `it does not report version ${version}`
}

/**
 * Waits until a node is ready and serves with `version`.
 *
 * @throws CommandError (not converged) after ten minutes.
 */
export const waitForNode = ({ io, client }: Session, id: string, version: string): Promise<void> =>
  retryFor(io, nodeTimeoutMs, async () => {
    const node = (await client.call('GET /nodes')).find(({ ID }) => ID === id)
    const why = node ? explainUnready(node, version) : 'the cluster does not list it'
    if (why === null) return
    const what = `${node ? nodeName(node) : id} is not ready`
    throw new CommandError(exitCodes.notConverged, { what, why, hint: 'run `meshctl doctor`' })
  })

/**
 * Runs the doctor on a cluster, or on a machine that is in none. Returns the warnings.
 *
 * @throws CommandError (unhealthy) with the first error.
 */
export async function requireHealthy(
  { client }: Session,
  subject: string,
): Promise<readonly ReportedFinding[]> {
  const { Findings } = await client.call('GET /mesh/doctor')
  const error = Findings.find(({ Severity }) => Severity === 'error')
  if (error === undefined) return Findings
  throw new CommandError(exitCodes.unhealthy, {
    what: `stopped, because ${subject} has a problem`,
    why: printable(error.Problem),
    hint: `${printable(error.Remedy)}; then repeat this command, or add --force to skip the doctor`,
  })
}

/** Warns if the cluster has exactly two managers. It is for the runs that end without the doctor. */
export async function warnOfTwoManagers({ io, client }: Session): Promise<void> {
  const info = await client.call('GET /info').catch(() => null)
  if (info?.Swarm.Managers !== 2) return
  io.err(
    'warning: the cluster has two managers, and needs both; add a third, or run `meshctl node demote NODE`\n',
  )
}

/**
 * Checks that the connected manager's firewall lets machines join. Its rules are judged for an arbitrary
 * client and may still admit a machine's subnet, so the machine must also fail to connect.
 *
 * @throws CommandError (conflict) with the command that opens the ports.
 */
export async function requireOpenFirewall(
  client: MeshClient,
  joining: readonly InspectedMachine[],
): Promise<void> {
  const firewall = await findBlockingFirewall(client).catch(() => null)
  if (firewall === null) return
  for (const { name, ssh } of joining) {
    if (!(await ssh.failsToReach(firewall.control))) continue
    const what = `${name} cannot reach the manager at ${formatHostPort(firewall.control)}`
    throw conflictError(what, firewall.hint)
  }
}

/**
 * Returns the connected manager's control address, and how to open the cluster's ports in its firewall.
 * Null if that blocks none.
 */
export async function findBlockingFirewall(
  client: MeshClient,
): Promise<{ control: HostPort; hint: string } | null> {
  const { Name, Swarm } = await client.call('GET /info')
  const address = Swarm.RemoteManagers.find(({ NodeID }) => NodeID === Swarm.NodeID)?.Addr
  const control = parseHostPort(address ?? '')
  if (control === null) return null

  // The API does not tell the gossip port. Beside a Swarm, both default ports are one higher.
  const gossip = control.port === 2378 ? 7947 : 7946
  const dataPath = Swarm.Cluster?.DataPathPort ?? 4789
  const ports = `${control.port}/tcp,${gossip}/tcp,${gossip}/udp,${dataPath}/tcp`

  const filtered = await client.call('GET /mesh/doctor/firewall/self', { query: { ports } })
  const blocked = filtered.filter(({ state }) => state === 'blocked')
  if (blocked.length === 0) return null
  const { what, remedy } = describeClosed(blocked)
  return { control, hint: `on ${Name}, ${what}: ${remedy}; then repeat this command` }
}
