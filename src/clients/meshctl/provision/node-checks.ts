// The conditions on which `node add` goes on to its next step.
import { printable } from '#mesh/base/mesh-error.ts'
import { handoverText } from '#model/diagnosis/paths.ts'
import type { ApiNode } from '#model/responses/objects.ts'
import { isTransient } from '../../api-client/client-error.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import { nodeName, type CliIo, type Session } from '../session/session.ts'

const pollMs = 1000
/**
 * Longest wait for a node to be ready with the new version. It covers the handover of the ingress
 * on a busy machine.
 */
const nodeTimeoutMs = 600_000

/** Repeats `check` while it throws a `CommandError` or the daemon is unavailable. Finally throws that error. */
export async function retryFor<T>(io: CliIo, ms: number, check: () => Promise<T>): Promise<T> {
  for (const deadlineMs = io.nowMs() + ms; ; await io.sleep(pollMs)) {
    try {
      return await check()
    } catch (error) {
      const mayPass = error instanceof CommandError || isTransient(error)
      if (!mayPass || io.nowMs() >= deadlineMs) throw error
    }
  }
}

/** Returns why a node does not yet serve with `version`, or null if it does. */
export function explainUnready(node: ApiNode, version: string): string | null {
  const { State, Message = '' } = node.Status
  if (State !== 'ready' || Message.includes(handoverText)) return Message || `it is ${State}`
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
 * Runs the doctor on a cluster, or on a machine that is in none. Returns the number of warnings.
 *
 * @throws CommandError (unhealthy) with the first error.
 */
export async function requireHealthy({ client }: Session, subject: string): Promise<number> {
  const { Findings } = await client.call('GET /mesh/doctor')
  const error = Findings.find(({ Severity }) => Severity === 'error')
  if (error === undefined) return Findings.length
  throw new CommandError(exitCodes.unhealthy, {
    what: `stopped, because ${subject} has a problem`,
    why: printable(error.Problem),
    hint: `${printable(error.Remedy)}; then repeat this command, or add --force to skip the doctor`,
  })
}
