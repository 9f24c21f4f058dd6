// The answer of a node whose cluster was recovered on other machines.
import { asData } from '#mesh/base/mesh-error.ts'
import type { Succession } from '#mesh/wire/succession-message.ts'
import { unavailable, type ApiError } from './api-error.ts'

/** The response of a node that has stopped, because its cluster was recovered on other machines. */
export function supersededError({ manager }: Succession): ApiError {
  const name = asData(manager)
  return unavailable(
    `This node has stopped its tasks, because ${name} has recovered its cluster`,
    'its volumes are unchanged, and may have writes that the backup lacked',
    `run \`meshctl swarm leave\` here, and then the command that \`meshctl swarm join-token worker\` prints on ${name}; only if ${name} is to be given up, run \`meshctl swarm init --force-new-cluster\` on the former manager`,
  )
}
