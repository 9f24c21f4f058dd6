// `service rebalance`.
import type { TrafficDecision } from '#model/traffic/state.ts'
import {
  nullIfTransient,
  pollUntil,
  waitOptions,
  type WaitFlags,
  type WaitOptions,
} from '../rollout/wait.ts'
import { CommandError, exitCodes, toCommandError } from '../session/command-error.ts'
import { forEachItem, type Session } from '../session/session.ts'
import { findService } from './find-service.ts'
import { expandStacks } from './stack-names.ts'

/**
 * Spreads the tasks of the named services, or of all whose tasks can move. It prints each move, unless
 * `--detach` is set.
 */
export async function rebalanceServices(
  session: Session,
  names: readonly string[],
  flags: WaitFlags,
): Promise<void> {
  const { client, io } = session
  const options = waitOptions(flags)
  const selected =
    names.length === 0
      ? (await client.services()).map(({ Spec }) => Spec.Name).sort()
      : await expandStacks(session, names, { appliesTo: () => true, noun: 'service' })
  await forEachItem(selected, session, async (name) => {
    const { ID, Traffic } = await findService(session, name)
    try {
      await client.call('POST /services/{}/rebalance', ID)
    } catch (error) {
      const { exitCode, text } = toCommandError(error)
      if (names.includes(name) || exitCode !== exitCodes.conflict) throw error
      if (!options.isQuiet) io.out(`${name}: skipped: ${text.why || text.what}\n`)
      return
    }
    if (flags.detach === true) io.out(`${name}\n`)
    else await followMoves(session, { id: ID, name }, Traffic?.Decisions.at(-1), options)
  })
}

/**
 * Prints the decisions of a service's rebalancing that follow `known`, until it ends or fails. Each
 * move has a deadline, so there is no default timeout.
 */
async function followMoves(
  { client, io }: Session,
  { id, name }: { readonly id: string; readonly name: string },
  known: TrafficDecision | undefined,
  { isQuiet, timeoutMs }: WaitOptions,
): Promise<void> {
  const deadlineMs = io.nowMs() + (timeoutMs ?? Infinity)
  const hint = `follow it with \`meshctl service ps ${name}\``
  let seen = known?.Index ?? 0

  const hasEnded = await pollUntil(io, async () => {
    const status = await client.call('GET /services/{}/traffic', id).catch(nullIfTransient)
    for (const { Index, Kind, Text } of status?.Decisions ?? []) {
      if (Index <= seen) continue
      seen = Index
      if (Kind === 'move-failed') {
        throw new CommandError(exitCodes.error, {
          what: `service ${name} was not rebalanced`,
          why: Text,
        })
      }
      if (!isQuiet) io.out(`${name}: ${Text}\n`)
      if (Kind === 'rebalanced') return true
    }

    if (io.nowMs() < deadlineMs) return false
    throw new CommandError(exitCodes.notConverged, {
      what: `service ${name} is still being rebalanced`,
      hint,
    })
  })
  if (hasEnded) return

  const what = 'stopped waiting; the moves continue in the background'
  throw new CommandError(exitCodes.interrupted, { what, hint })
}
