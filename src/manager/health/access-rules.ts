import { accessStateOf } from '#model/access/access-state.ts'
import { findBypasses } from '#model/access/bypasses.ts'
import { findInternalBypass } from '#model/access/internal-bypass.ts'
import { listWays } from '#model/access/list-ways.ts'
import { edgeSettingsOf } from '#model/cluster/edge.ts'
import type { DoctorCheck } from './check.ts'

const maxFindings = 20

/** Reports the unguarded ways from outside to a port that a route of the edge guards. */
export const accessCheck: DoctorCheck = {
  name: 'access',
  needsManager: true,
  findings({ view }) {
    const state = accessStateOf(view)
    const ways = state.edge === null ? [] : listWays(state)

    // The API refuses such a service, but its route can get the guard later.
    const internal = state.services.flatMap((service) => {
      const cause = findInternalBypass(service, ways)
      const what = `service ${service.name}: other containers can pass as the edge`
      return cause === null ? [] : { severity: 'error' as const, what, ...cause }
    })
    const outside = findBypasses(ways, state.edge).map(({ target, what, hint }) => ({
      severity: 'warning' as const,
      what: `${target.kind} ${target.name}: ${what}`,
      hint: `${hint}; \`meshctl access\` lists all ways`,
    }))
    return [...internal, ...outside].slice(0, maxFindings)
  },
  summary: ({ view }) =>
    edgeSettingsOf(view.catalog) === null
      ? { skipped: 'the edge is disabled' }
      : 'the ways to guarded ports',
}
