// Waits until the tasks have left a drained node, so that the node can leave or reboot.
import { nullIfTransient, pollUntil } from './wait.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'

/** Longest wait for the next task to stop. It covers a successor that pulls a large image. */
const maxStallMs = 600_000

/**
 * Waits until a drained node runs no task. A drain starts a task's successor first, so until then
 * the node may have the only task of a service. The wait also ends if the node is down, or if its
 * drain has been taken back.
 *
 * @throws CommandError if no task stops for ten minutes, or if the user interrupts the wait.
 */
export async function waitForEmptyNode(session: Session, nodeId: string): Promise<void> {
  const { io } = session
  const hint = `meshctl node ps ${nodeId}`
  let fewest = Infinity
  let deadlineMs = io.nowMs() + maxStallMs

  const isEmpty = await pollUntil(io, async () => {
    const count = await countTasksToStop(session, nodeId).catch(nullIfTransient)
    if (count === 0) return true

    if (count !== null && count < fewest) {
      io.out(`waiting for ${count === 1 ? '1 task' : `${count} tasks`} to leave the node\n`)
      fewest = count
      deadlineMs = io.nowMs() + maxStallMs
    }
    if (io.nowMs() < deadlineMs) return false
    throw new CommandError(exitCodes.notConverged, {
      what: 'the drained node still runs tasks',
      why: 'a task stays while its successor starts, and while an update of its service is paused',
      hint,
    })
  })
  if (isEmpty) return
  throw new CommandError(exitCodes.interrupted, { what: 'interrupted; the drain continues', hint })
}

async function countTasksToStop({ client }: Session, nodeId: string): Promise<number> {
  const node = (await client.call('GET /nodes')).find(({ ID }) => ID === nodeId)
  if (node?.Spec.Availability !== 'drain' || node.Status.State === 'down') return 0

  const tasks = await client.call('GET /tasks', { query: { filters: { node: [nodeId] } } })
  return tasks.filter(({ Status, IsLost }) => Status.State === 'running' && !IsLost).length
}
