// Describes both sides of a move, and how each service changes sides. It is pure.
import type { EdgeSettings } from '#model/edge/settings.ts'
import { isJob } from '#model/jobs/job.ts'
import type { ApiData, ApiNetwork, ApiNode, ApiService, ApiTask } from '#model/responses/objects.ts'
import type { VolumeReport } from '#model/volumes/report.ts'
import { runsOnSchedule } from '../swarm/cronjob.ts'
import { markOf, unmarked, type TaskPlace } from '../swarm/import-mark.ts'
import { routedHostsOf } from './links.ts'
import { networksOf, type SwarmState } from './swarm.ts'
import { isRunning, isWriter, placesOf, type FactsByHost } from './volumes.ts'

/** The Swarm and meshd, as they were before the command changed anything. */
export interface BothSides {
  readonly there: SwarmState
  readonly here: {
    /** The id that the cluster reports. */
    readonly id: string | undefined
    readonly nodes: readonly ApiNode[]
    readonly networks: readonly ApiNetwork[]
    readonly services: readonly ApiService[]
    readonly tasks: readonly ApiTask[]
    readonly configs: readonly ApiData[]
    readonly volumes: readonly VolumeReport[]
    readonly edge: EdgeSettings
  }
  readonly machines: FactsByHost
}

/** A service that changes sides. */
export interface MovingService extends ApiService {
  /**
   * Whether the service starts on the new side before or after it stops on the old side.
   * `start-first` runs on both sides for a moment. `idle` is a job or has ended; a constraint would
   * run it again, so the Swarm's service gets no mark, and meshd's stays stopped.
   */
  readonly order: 'start-first' | 'stop-first' | 'idle'
  readonly places: readonly TaskPlace[]
  /**
   * How far the move has got, from the mark on the Swarm's service. Absent until the import has
   * stopped the service there.
   */
  readonly phase: string | undefined
  /** The service of that name in meshd. */
  readonly counterpart: ApiService | undefined
}

/** Lists the tasks of a service on one side. */
export const tasksIn = (side: Pick<SwarmState, 'tasks'>, id?: string): ApiTask[] =>
  side.tasks.filter(({ ServiceID }) => ServiceID === id)

/**
 * Describes how a service of the Swarm would move: in which order, and where its tasks run.
 *
 * @param hasEdge - Whether the edge can switch hosts between the two sides.
 */
export function describeService(
  marked: ApiService,
  { there, here }: BothSides,
  hasEdge: boolean,
): MovingService {
  const service = unmarked(marked)
  const { Spec } = service
  const mark = markOf(marked)
  const tasks = tasksIn(there, service.ID)

  const hasRun = tasks.some(
    ({ Status: { State } }) => State === 'complete' || (State === 'failed' && !isWriter(Spec)),
  )
  const hasEnded = hasRun && tasks.every((it) => it.DesiredState === 'shutdown')
  const isIdle = mark === undefined && (isJob(Spec.Mode) || (hasEnded && !runsOnSchedule(Spec)))

  const usesHostPorts =
    Spec.EndpointSpec?.Ports?.some(({ PublishMode }) => PublishMode === 'host') ||
    there.networks.some(({ Id, Driver }) => Driver !== 'overlay' && networksOf(Spec).includes(Id))
  const mayRunTwice =
    hasEdge && routedHostsOf(Spec, here.edge).length > 0 && !isWriter(Spec) && !usesHostPorts

  return {
    ...service,
    order: isIdle ? 'idle' : mayRunTwice ? 'start-first' : 'stop-first',
    places: mark?.places ?? placesOf(tasks.filter(isRunning), there.nodes),
    phase: mark?.phase,
    counterpart: here.services.find((it) => it.Spec.Name === Spec.Name),
  }
}

/** Whether an import has nothing left to do for a service. The operator may have removed it here since. */
export const hasMoved = ({ order, phase, counterpart }: MovingService): boolean =>
  order === 'idle' ? counterpart !== undefined : phase === 'moved'
