// Prepares the container of `run`, which `cp` also uses to reach the data of a service that does not run.
import type { OneOffRequest, RunningTaskName } from '#model/responses/extensions.ts'
import type { ApiTask } from '#model/responses/objects.ts'
import { refusalOf } from '../../api-client/client-error.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import { nodeName, type Session } from '../session/session.ts'

/** A container that is created and waits for its client. Disposal removes it. */
export interface PreparedOneOff extends AsyncDisposable {
  readonly task: RunningTaskName
  /** The paths at which it has the service's data. */
  readonly lastingPaths: readonly string[]
  readonly readOnlyPaths: readonly string[]
  readonly writer: string | null
}

const firstPollMs = 25
const maxPollMs = 500
/** A shorter wait is not explained. */
const quietMs = 2000

/**
 * Creates a one-off, and waits for its container. If meshctl is killed, the cluster removes it.
 *
 * @throws CommandError if the container cannot be created.
 */
export async function prepareOneOff(
  cli: Session,
  service: string,
  body: OneOffRequest,
): Promise<PreparedOneOff> {
  const { client } = cli
  const created = await client
    .call('POST /services/{}/one-offs', service, { body })
    .catch((error: unknown) => {
      if (refusalOf(error)?.code !== 'api/not-found') throw error
      throw new CommandError(exitCodes.notFound, {
        what: `service ${service} not found`,
        hint: 'see `meshctl service ls`; a service with a profile needs `meshctl stack deploy --profile NAME` first, and `scale: 0` in its file keeps that from starting it',
      })
    })
  const remove = async (): Promise<void> => {
    await client.call('DELETE /services/{}', created.ID).catch(() => {})
  }

  try {
    const { ID, ServiceName, Slot, NodeID = '' } = await waitForContainer(cli, service, created.ID)
    const NodeName = nodeName(await client.call('GET /nodes/{}', NodeID))
    return {
      task: { Name: `${ServiceName}.${Slot}.${ID}`, NodeName },
      lastingPaths: created.LastingPaths,
      readOnlyPaths: created.ReadOnlyPaths,
      writer: created.Writer,
      [Symbol.asyncDispose]: remove,
    }
  } catch (error) {
    await remove()
    throw error
  }
}

async function waitForContainer(
  { client, io }: Session,
  name: string,
  id: string,
): Promise<ApiTask> {
  const startedMs = io.nowMs()
  const fail = (why: string): CommandError =>
    new CommandError(exitCodes.error, { what: `cannot create a container of ${name}`, why })

  let shown = ''
  let hadTask = false
  for (;;) {
    const query = { filters: { service: [id] } }
    const [task] = await client.call('GET /tasks', { query })
    const { State, Err, Message = '' } = task?.Status ?? {}
    if (task === undefined && hadTask) throw fail(shown || 'it was removed')
    if (task !== undefined && !['ready', 'complete'].includes(task.DesiredState)) {
      throw fail(Err ?? `it was stopped (${task.StopCause ?? Message})`)
    }
    if (task?.DesiredState === 'complete' && State === 'ready') return task
    hadTask = task !== undefined

    const waitedMs = io.nowMs() - startedMs
    const reason = Err ?? (Message === State ? shown : Message)
    if (waitedMs >= quietMs && reason !== shown) {
      shown = reason
      io.err(`waiting: ${reason}\n`)
    }
    await io.sleep(Math.min(firstPollMs + waitedMs / 20, maxPollMs))
  }
}
