// Reads what the rules of a move need to know: the Swarm, meshd, and each machine.
import { usageError } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'
import type { BothSides } from './plan.ts'
import { hostnameOf, type SwarmClient } from './swarm.ts'

/**
 * Reads both sides, and asks each node of meshd about the Swarm's tasks on its machine.
 *
 * @throws CommandError if a side cannot be read, or if both are meshd.
 */
export async function readSides({ client }: Session, swarm: SwarmClient): Promise<BothSides> {
  const there = await swarm.read()
  if (there.nodes.some((node) => 'Mesh' in node)) {
    throw usageError(
      'the Docker host is meshd, and not the Swarm',
      'add --from unix:///var/run/docker.sock',
    )
  }

  const [nodes, networks, services, tasks, configs, volumes, edge, info, facts] = await Promise.all(
    [
      client.call('GET /nodes'),
      client.call('GET /networks'),
      client.services(),
      client.call('GET /tasks'),
      client.call('GET /configs'),
      client.call('GET /mesh/volumes'),
      client.call('GET /mesh/edge'),
      client.call('GET /info'),
      client.call('GET /mesh/import'),
    ],
  )
  const id = info.Swarm.Cluster?.ID
  const machines = new Map(facts.map((it) => [hostnameOf(nodes, it.NodeID) ?? '', it]))
  return { there, here: { id, nodes, networks, services, tasks, configs, volumes, edge }, machines }
}
