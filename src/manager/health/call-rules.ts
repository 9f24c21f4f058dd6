// The doctor's findings about the rules on calls between services.
import { describeCaller, isCallAllowed, recentCallMs } from '#model/calls/cluster-calls.ts'
import { findUnenforced, listRestrictedServices } from '#model/calls/enforcement.ts'
import { containerAdvice, widenLabel } from '#model/calls/suggestions.ts'
import type { Examination } from '#model/diagnosis/observations.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { listOf } from '#model/formats/words.ts'

const maxFindings = 20

/** Reports the restricted services with a task on a node that cannot enforce their rules. */
export const unenforcedGuards = ({ view }: Examination): Finding[] =>
  listRestrictedServices(view.catalog)
    .flatMap((service) => findUnenforced(view, service) ?? [])
    .slice(0, maxFindings)
    .map((why) => ({
      severity: 'error',
      what: 'a node cannot enforce the rules on calls',
      why,
      hint: 'repair or drain that node',
    }))

/** Reports the services that have lately refused a call, and would refuse it again. */
export function recentRefusals({ view: { catalog }, calls, nowMs }: Examination): Finding[] {
  const all = calls?.calls ?? []
  const refused = all.filter(
    (call) =>
      call.isRefused && nowMs - call.lastAtMs < recentCallMs && !isCallAllowed(catalog, call),
  )
  return [...Map.groupBy(refused, ({ callee }) => callee)]
    .slice(0, maxFindings)
    .map(([service, own]) => {
      const callers = own.map((call) => `${describeCaller(call)} on ${call.port}/${call.protocol}`)
      // The label admits no call that the finding does not name.
      const remedy = own[0]?.isFromContainer
        ? containerAdvice
        : `set the label ${widenLabel(catalog, service, all, own.slice(0, 1))}`
      return {
        severity: 'warning',
        what: `service ${service.name} has refused ${listOf(callers)} in the last hour`,
        hint: `see \`meshctl network calls --refused ${service.name}\`; only if you expect ${callers[0]}, ${remedy}`,
      }
    })
}
