import { accessStateOf } from '#model/access/access-state.ts'
import { findBypasses } from '#model/access/bypasses.ts'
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
    const bypasses = state.edge === null ? [] : findBypasses(listWays(state), state.edge)
    return bypasses.slice(0, maxFindings).map(({ target, what, hint }) => ({
      severity: 'warning',
      what: `${target.kind} ${target.name}: ${what}`,
      hint: `${hint}; \`meshctl access\` lists all ways`,
    }))
  },
  summary: ({ view }) =>
    edgeSettingsOf(view.catalog) === null
      ? { skipped: 'the edge is disabled' }
      : 'the ways to guarded ports',
}
