import type { Log } from '#mesh/base/log.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'

/**
 * Logs a warning whenever this node changes from manager to worker. A manager may find itself
 * demoted when it returns to a cluster that was recovered without it.
 */
export function warnOnDemotion(node: MeshNode, name: string, log: Log): void {
  let { role } = node
  node.onIdentity((identity) => {
    if (role === 'manager' && identity.role === 'worker') {
      const command = `meshctl node promote ${name}`
      log.warn({}, `this node was demoted to a worker; to undo that, run on a manager: ${command}`)
    }
    role = identity.role
  })
}
