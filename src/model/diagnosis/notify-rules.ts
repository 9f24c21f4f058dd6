// The rules for the receivers of notifications.
import type { ReceiverReport } from '../notify/report.ts'
import { formatRfc3339 } from '../formats/rfc3339.ts'
import { countOf, type Finding } from './report.ts'

/** A receiver that fails for this long is not merely restarting. */
const maxOutageMs = 10 * 60_000

/** Reports a receiver that gets no messages. */
export function checkReceiver(receiver: ReceiverReport, nowMs: number): Finding[] {
  const { Name, Address, Status, Pending, Failure } = receiver
  const place = { Check: 'notifications', Nodes: [] } as const
  const replace = `replace it with \`meshctl notify rm ${Name}\` and \`meshctl notify add\``
  if (Status === 'inactive') {
    const Problem = `receiver ${Name} was restored from another cluster, and gets no messages from this one`
    return [{ ...place, Severity: 'warning', Problem, Remedy: replace }]
  }
  if (Failure === undefined) return []
  const since = formatRfc3339(Failure.SinceMs).replace(/\.\d+/, '')
  const backlog = Pending === 0 ? '' : `; it has missed ${countOf(Pending, 'event')}`
  const end = Status === 'given up' ? ', and is not retried until the next one' : ''
  return [
    {
      ...place,
      Severity: nowMs - Failure.SinceMs < maxOutageMs ? 'warning' : 'error',
      Problem: `messages to receiver ${Name} (${Address}) fail since ${since}: ${Failure.Error}${backlog}${end}`,
      Remedy: `check that it runs and that every manager reaches it, then run \`meshctl notify test ${Name}\`; or ${replace}`,
    },
  ]
}

/** A cluster without a receiver is not unhealthy, so only this line says that it reports nothing. */
export function summarizeReceivers(
  receivers: readonly ReceiverReport[] | null,
): readonly [boolean, string] {
  if (receivers === null) return [false, 'needs a manager']
  if (receivers.length === 0) return [false, 'no receiver, see `meshctl notify add`']
  return [true, countOf(receivers.length, 'receiver')]
}
