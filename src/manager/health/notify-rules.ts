// The rules for the receivers of notifications.
import type { Finding } from '#model/diagnosis/report.ts'
import { countOf } from '#model/formats/words.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { reportReceivers, type ReceiverReport } from '#model/notify/report.ts'
import type { ClusterView } from '#model/observed.ts'
import { gapOf, type DoctorCheck } from './check.ts'
import { maintenanceMs, type Condition } from './condition.ts'

/**
 * How long a receiver may fail before its warning becomes an error. A receiver that fails for this
 * long is not merely restarting.
 */
const maxOutageMs = 10 * 60_000
/**
 * Days without a message after which delivery to a receiver counts as not checked. A URL can be
 * revoked, and only a message shows that.
 */
const maxSilenceDays = 30

/** Checks every receiver. A cluster without one is not unhealthy, so it has no finding. */
export const notificationsCheck: DoctorCheck = {
  name: 'notifications',
  needsManager: true,
  findings: ({ view, clusterId, nowMs }) =>
    reportReceivers(view.catalog, clusterId).flatMap((it) => checkReceiver(it, nowMs)),
  gaps({ view, clusterId, nowMs }) {
    const silent = reportReceivers(view.catalog, clusterId).filter(
      ({ Status, SentAtMs = 0 }) =>
        Status === 'untested' ||
        (Status === 'ok' && nowMs - SentAtMs > maxSilenceDays * 86_400_000),
    )
    const why = `no message in the last ${maxSilenceDays} days; run \`meshctl notify test\``
    const names = silent.map(({ Name }) => Name)
    return gapOf('delivery to', names, why)
  },
  summary({ view, clusterId }) {
    const { length } = reportReceivers(view.catalog, clusterId)
    return length > 0
      ? countOf(length, 'receiver')
      : { skipped: 'no receiver, see `meshctl notify add`' }
  },
}

/** Reports a receiver that gets no messages. */
export function checkReceiver(receiver: ReceiverReport, nowMs: number): Finding[] {
  const { Name, Address, Status, Pending, Failure } = receiver
  const replace = `replace it with \`meshctl notify rm ${Name}\` and \`meshctl notify add\``
  if (Status === 'inactive') {
    const what = `receiver ${Name} was restored from another cluster, and gets no messages from this one`
    return [{ severity: 'warning', what, hint: replace }]
  }
  if (Failure === undefined) return []
  const since = formatRfc3339(Failure.SinceMs).replace(/\.\d+/, '')
  const backlog = Pending === 0 ? '' : `; it has missed ${countOf(Pending, 'event')}`
  const end = Status === 'given up' ? ', and is not retried until the next one' : ''
  return [
    {
      severity: nowMs - Failure.SinceMs < maxOutageMs ? 'warning' : 'error',
      what: `messages to receiver ${Name} (${Address}) fail since ${since}: ${Failure.Error}${backlog}${end}`,
      hint: `check that it runs and that every manager reaches it, then run \`meshctl notify test ${Name}\`; or ${replace}`,
    },
  ]
}

/** Returns an alert for each receiver that keeps failing, if there is another receiver to tell. */
export function deadReceivers(view: ClusterView, clusterId: string, nowMs: number): Condition[] {
  const active = reportReceivers(view.catalog, clusterId).filter((it) => it.Status !== 'inactive')
  if (active.length < 2) return []
  return active.flatMap((receiver) =>
    checkReceiver(receiver, nowMs)
      .filter(({ severity }) => severity === 'error')
      .map(({ hint }) => ({
        kind: 'receiver-failing',
        id: receiver.ID,
        subject: receiver.Name,
        severity: 'warning',
        what: `receiver ${receiver.Name} gets no notifications`,
        why: receiver.Failure?.Error,
        hint,
        holdMs: maintenanceMs,
      })),
  )
}
