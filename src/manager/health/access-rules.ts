import { accessStateOf } from '#model/access/access-state.ts'
import { findBypasses } from '#model/access/bypasses.ts'
import { findInternalBypass } from '#model/access/internal-bypass.ts'
import { listWays } from '#model/access/list-ways.ts'
import { edgeSettingsOf } from '#model/cluster/edge.ts'
import type { Examination } from '#model/diagnosis/observations.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { recentRefusals, unenforcedGuards } from './call-rules.ts'
import type { DoctorCheck } from './check.ts'

const maxFindings = 20

/** Reports the ways past the guards of the edge, and the faults of the rules between services. */
export const accessCheck: DoctorCheck = {
  name: 'access',
  needsManager: true,
  findings: (examination) =>
    [unenforcedGuards, waysPastGuards, recentRefusals].flatMap((rule) => rule(examination)),
  summary({ view, calls }) {
    if (calls !== undefined) return 'bypasses of passwords and other guards, and refused calls'
    return edgeSettingsOf(view.catalog) === null
      ? { skipped: 'the edge is disabled' }
      : 'bypasses of passwords and other guards'
  },
  gaps: ({ calls }) =>
    (calls?.gaps ?? [])
      .filter(({ isRecent }) => isRecent)
      .map(({ node, why }) => ({ what: `refused calls on ${node}`, why })),
}

function waysPastGuards({ view }: Examination): Finding[] {
  const state = accessStateOf(view)
  if (state.edge === null) return []
  const ways = listWays(state)

  // The API refuses such a service, but its route can get the guard later.
  const internal = state.services.flatMap((service) => {
    const cause = findInternalBypass(service, ways)
    const what = `service ${service.name}: other containers can impersonate the edge`
    return cause === null ? [] : { severity: 'error' as const, what, ...cause }
  })

  const warnings = findBypasses(ways, state.edge).map(({ destination, what, hint }) => ({
    severity: 'warning' as const,
    what: `${destination.kind} ${destination.name}: ${what}`,
    hint: `${hint}; \`meshctl access\` lists who can reach what`,
  }))
  return [...internal, ...warnings].slice(0, maxFindings)
}
