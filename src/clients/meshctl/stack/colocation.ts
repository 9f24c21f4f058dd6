// Reads from the cluster what decides whether the replicas of a stack may be co-located.
import { isOlderRelease } from '#mesh/base/version-skew.ts'
import {
  beginsColocation,
  withColocation,
  type DataPlaces,
} from '../../compose/stack/colocation.ts'
import type { DeployedState } from '../../compose/stack/plan.ts'
import type { Stack } from '../../compose/stack/stack.ts'
import type { Session } from '../session/session.ts'

/** Returns the stack with the label on each service whose replicas are to share their data. */
export async function colocateReplicas(
  session: Session,
  stack: Stack,
  { services, isConfined }: DeployedState,
): Promise<Stack> {
  // A releaser sees no volumes, and changes no placement.
  const needsPlaces = !isConfined && beginsColocation(stack, services)
  const ids = services.map(({ ID }) => ID)
  return withColocation(stack, services, needsPlaces ? await readPlaces(session, ids) : null)
}

/** Returns null while a manager runs 1.4, which would spread the replicas as the leader. */
async function readPlaces({ client }: Session, service: string[]): Promise<DataPlaces | null> {
  const [nodes, tasks, volumes] = await Promise.all([
    client.call('GET /nodes'),
    service.length === 0 ? [] : client.call('GET /tasks', { query: { filters: { service } } }),
    service.length === 0 ? [] : client.call('GET /mesh/volumes'),
  ])
  const hasOldManager = nodes.some(
    ({ Spec, Description }) =>
      Spec.Role === 'manager' && isOlderRelease(Description.MeshVersion ?? '', '1.5'),
  )
  return hasOldManager ? null : { tasks, volumes }
}
