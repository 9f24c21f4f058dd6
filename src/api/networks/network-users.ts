// Finds the services, tasks and containers that keep a network from being removed.
import type { NodeId } from '#mesh/base/ids.ts'
import { hasAddressOn } from '#manager/allocator/reconcile-addresses.ts'
import type { Network } from '#model/docker.ts'
import { isNodeLocal } from '#model/network.ts'
import { nodeById } from '#model/node.ts'
import { isPresent, presenceOf, type ClusterView } from '#model/observed.ts'
import { serviceById, servicesOf } from '#model/service.ts'
import { tasksOf, type TaskView } from '#model/task.ts'
import { neededRollbackSpecOf, explainRollbackUse } from '#model/traffic/stable-version.ts'
import { badRequest, type ApiError } from '../server/api-error.ts'
import { failedPrecondition } from '../server/swarm-errors.ts'
import type { Stored } from '../server/lookup.ts'
import { hasIngressPorts } from './ingress-network.ts'

/** Whether a task is on a network of the cluster, and may have a container. */
export function isAttached(task: TaskView, networkId: string): boolean {
  if (hasAddressOn(task, networkId)) return true
  return !task.hasEnded && task.body.LocalNetworks?.some(({ ID }) => ID === networkId) === true
}

/** Returns the stand-alone containers on a network. Those of a dead node do not count. */
export function containersOn(
  { observed }: ClusterView,
  networkId: string,
): { readonly node: NodeId; readonly name: string }[] {
  return [...observed.containers]
    .filter(([node]) => isPresent(presenceOf(observed, node)))
    .flatMap(([node, records]) =>
      [...records.values()]
        .filter(({ attachments }) => attachments.some((one) => one.networkId === networkId))
        .map(({ name }) => ({ node, name })),
    )
}

/**
 * Returns the error for removing a network that is in use, with Swarm's status and wording, or null
 * if it is unused. Tasks that are stopping, or whose service was removed, do not count.
 */
export function inUseError({ id, body }: Stored<Network>, view: ClusterView): ApiError | null {
  const { catalog } = view
  const { Name, Ingress } = body.Spec
  const target = isNodeLocal(body) ? Name : id
  const usedBy = (kind: string, user: { id: string; name?: string }, why?: string, hint?: string) =>
    badRequest(`network ${Name} is in use by ${kind} ${user.name ?? user.id}`, why, hint).asInSwarm(
      failedPrecondition(`network ${id} is in use by ${kind} ${user.id}`),
    )

  const services = servicesOf(catalog)
  const service = services.find((one) =>
    Ingress === true
      ? hasIngressPorts(one) || hasIngressPorts(one.stable ?? one)
      : one.template.networks.some(({ Target }) => Target === target),
  )
  if (service !== undefined && Ingress === true) {
    const what = `ingress network cannot be removed because service ${service.name} depends on it`
    return badRequest(what, 'it publishes a port').asInSwarm(
      failedPrecondition(
        `ingress network cannot be removed because service ${service.id} depends on it`,
      ),
    )
  }
  if (service !== undefined) {
    const hint = `remove the service, or run \`docker service update --network-rm ${Name} ${service.name}\``
    return usedBy('service', service, undefined, hint)
  }

  const task = tasksOf(catalog).find(
    (one) => one.isRunnable && isAttached(one, id) && serviceById(catalog, one.serviceId),
  )
  if (task !== undefined) {
    const why = `the update of service ${task.serviceName} has not replaced it yet`
    return usedBy('task', { id: task.id }, why)
  }

  const user = services.find((one) =>
    neededRollbackSpecOf(one)?.TaskTemplate.Networks?.some(({ Target }) => Target === target),
  )
  if (user !== undefined) return usedBy('service', user, ...explainRollbackUse(user))

  const [container] = containersOn(view, id)
  if (container === undefined) return null
  const node = nodeById(catalog, container.node)?.name ?? container.node
  const what = `network ${Name} is in use by container ${container.name} on node ${node}`
  return badRequest(what, undefined, 'stop the container, or disconnect it')
}
