// Finds the task for `exec` and `port-forward`, and wakes its service if that sleeps.
import { trafficSettingsOf } from '#model/labels/traffic-labels.ts'
import type { RunningTaskName } from '#model/responses/extensions.ts'
import { notRunningCode } from '#wire/task-session/protocol.ts'
import { refusalOf } from '../../api-client/client-error.ts'
import type { Session } from '../session/session.ts'

const pollMs = 200

/** Whether the API has answered that no such task runs. */
export const isNotRunning = (error: unknown): boolean => refusalOf(error)?.code === notRunningCode

/**
 * Returns the running task of a target. For a service with `mesh.sleep`, it waits as long as the ingress
 * would hold a client.
 *
 * @throws ClientError 409 if no task runs by then.
 */
export async function findOrWakeTask(session: Session, target: string): Promise<RunningTaskName> {
  const { client, io } = session
  let deadlineMs: number | undefined
  for (;;) {
    try {
      return await client.call('GET /mesh/running-task/{}', target)
    } catch (error) {
      if (!isNotRunning(error)) throw error
      deadlineMs ??= io.nowMs() + (await wake(session, target))
      if (io.nowMs() >= deadlineMs) throw error
    }
    await io.sleep(pollMs)
  }
}

/**
 * Wakes the service that `target` names, if it has `mesh.sleep`. Returns how many milliseconds to
 * wait for its task, or 0 for any other target.
 */
async function wake({ client, io }: Session, target: string): Promise<number> {
  // `SERVICE.SLOT.ID` is one task, which no wake brings back.
  const [, name] = /^([^.]+)(?!\.\w+\.\w{25}$)(?:\.|$)/.exec(target) ?? []
  const service =
    name === undefined ? null : await client.call('GET /services/{}', name).catch(() => null)
  const { sleep } = trafficSettingsOf(service?.Spec.Labels ?? {})
  if (service === null || sleep === null) return 0
  await client.call('POST /services/{}/wake', service.ID)
  if (service.Traffic?.IsAsleep) io.err(`waking service ${service.Spec.Name}\n`)
  return sleep.timeoutMs
}
