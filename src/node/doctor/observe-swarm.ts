// Reads how far `meshctl swarm import` has got with the services of a Swarm that this engine manages.
import {
  markLabel,
  maxObservedSwarmServices,
  movedStackSuffix,
  type SwarmServiceObservation,
} from '#model/cluster/swarm-import.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { namespaceLabel } from '#model/docker.ts'
import type { ObservedParts } from './node-parts.ts'

/** Lists the Swarm's services that run or are on their way. Undefined unless the engine manages a Swarm. */
export async function observeSwarm({
  readEngine,
}: Pick<ObservedParts, 'readEngine'>): Promise<SwarmServiceObservation[] | undefined> {
  try {
    const services: unknown = await readEngine?.('/services?status=true')
    if (!Array.isArray(services)) return undefined
    return services.flatMap(observeService).slice(0, maxObservedSwarmServices)
  } catch {
    return undefined
  }
}

function observeService({ Spec, ServiceStatus }: ApiService): SwarmServiceObservation[] {
  const { Name: name, Labels = {} } = Spec
  const stack = Labels[namespaceLabel]?.replace(movedStackSuffix, '') ?? name
  const { phase } = JSON.parse(Labels[markLabel] ?? '{}') as { phase?: string }
  if (phase === 'moving' || phase === 'returning') return [{ name, stack, state: phase }]

  const isRunning = phase === undefined && Boolean(ServiceStatus?.RunningTasks)
  return isRunning ? [{ name, stack, state: 'running' }] : []
}
