// Tells what an update has cost the clients of its services.
import { countOf } from '#model/formats/words.ts'
import { parseMeshLabels } from '#model/labels/mesh-labels.ts'
import type { ApiService } from '#model/responses/objects.ts'
import type { ApiDisruption } from '#model/traffic/disruption.ts'
import type { Session } from '../session/session.ts'
import type { ServiceWait } from './service-wait.ts'
import { pollUntil, type WaitOptions } from './wait.ts'

/** Longest wait for the responses of old tasks: the default drain and the default grace period. */
const maxDrainWaitMs = 20_000
/** The figures of an ingress reach its daemon within this time. */
const reportLagMs = 2500

/** The figures of one updated service. */
interface ServiceDisruption extends ApiDisruption {
  readonly service: ApiService
}

/**
 * Prints how long the clients of updated services have waited for a task, and how many responses the
 * drains have cut off. A start-first update completes while its old tasks still drain, so this
 * first waits for their responses, if there are any.
 */
export async function printDisruptions(
  session: Session,
  waits: readonly ServiceWait[],
  { isQuiet }: WaitOptions,
): Promise<void> {
  const { io } = session
  const services = waits.flatMap(({ state }) => (state?.service.UpdateStatus ? state.service : []))
  if (services.length === 0) return
  const sinceMs = Math.min(...waits.map(({ startedMs }) => startedMs))

  const drainDeadlineMs = io.nowMs() + maxDrainWaitMs
  let settledAtMs = io.nowMs() + reportLagMs
  let rows: ServiceDisruption[] = []
  let endedWaits = 0
  let isAnnounced = isQuiet
  const isSettled = await pollUntil(io, async () => {
    rows = await readDisruptions(session, services, sinceMs)
    const isLate = io.nowMs() >= drainDeadlineMs

    // The queues are still being released.
    const endedNow = rows.reduce((sum, row) => sum + row.EndedWaits, 0)
    if (endedNow > endedWaits && !isLate) settledAtMs = io.nowMs() + reportLagMs
    endedWaits = endedNow

    const open = rows.filter((row) => row.DrainingResponses > 0)
    const draining = open.filter((row) => row.HasStoppingTask && hasShortDrain(row.service))
    if (draining.length === 0 || isLate) {
      const hasAllWaits = rows.every((row) => row.EndedWaits >= row.BegunWaits)
      const isComplete = hasAllWaits && open.every((row) => row.HasStoppingTask)
      return isComplete || io.nowMs() >= settledAtMs
    }

    if (!isAnnounced) io.out(`waiting for the responses of the old tasks of ${namesOf(draining)}\n`)
    isAnnounced = true
    settledAtMs = io.nowMs() + reportLagMs
    return false
  })

  if (isSettled) for (const row of rows) printDisruption(session, row, isQuiet)
}

/** Reads the figures of `services`. They only add to the outcome, so an error gives none. */
async function readDisruptions(
  { client, io }: Session,
  services: readonly ApiService[],
  sinceMs: number,
): Promise<ServiceDisruption[]> {
  const query = { 'period-ms': Math.max(0, Math.ceil(io.nowMs() - sinceMs)) }
  const rows = await client.call('GET /mesh/disruptions', { query }).catch(() => [])
  return rows.flatMap((row) => {
    const service = services.find(({ ID }) => ID === row.ServiceID)
    return service === undefined ? [] : { ...row, service }
  })
}

function printDisruption({ io }: Session, row: ServiceDisruption, isQuiet: boolean): void {
  const { Name } = row.service.Spec

  // A slow client notices only much later that the task of its response has ended.
  const open = Math.max(0, row.DrainingResponses)
  const cut = row.CutResponses + (row.HasStoppingTask ? 0 : open)
  if (cut > 0) {
    const hint = 'to give responses more time, set the label mesh.drain, as in mesh.drain=20s'
    const price =
      row.EndedWaits > 0 ? '; new requests wait during that drain, and fail after 30 s' : ''
    io.err(`warning: ${Name}: the drain cut off ${countOf(cut, 'response')}; ${hint}${price}\n`)
  }
  if (row.FailedRequests > 0) {
    const failed = countOf(row.FailedRequests, 'request')
    io.err(`warning: ${Name}: ${failed} failed because no task was ready\n`)
  }

  if (isQuiet) return
  if (row.EndedWaits > 0) {
    const waits = countOf(Math.max(row.BegunWaits, row.EndedWaits), 'request')
    const seconds = (Math.ceil(row.LongestWaitMs / 100) / 10).toFixed(1)
    io.out(`${Name}: ${waits} waited for a task, for up to ${seconds} s\n`)
  }
  if (row.HasStoppingTask && open > 0) {
    io.out(`${Name}: old tasks are still sending ${countOf(open, 'response')}\n`)
  }
  if (row.ClosedStreams > 0) {
    const streams = countOf(row.ClosedStreams, 'stream')
    io.out(
      `${Name}: closed ${streams} (WebSocket or events) at once; with mesh.drain, the drain waits\n`,
    )
  }
}

const hasShortDrain = ({ Spec }: ApiService): boolean =>
  (parseMeshLabels(Spec.Labels ?? {}).drainMs ?? 0) <= maxDrainWaitMs

const namesOf = (rows: readonly ServiceDisruption[]): string =>
  rows.map(({ service }) => service.Spec.Name).join(', ')
