// How the links between nodes read.
import type { ApiPath } from '#model/responses/links.ts'
import type { HealthLabel } from './health.ts'

const labels = {
  direct: { tone: 'good', text: 'Direct' },
  'call-back': { tone: 'busy', text: 'Detour by call-back' },
  none: { tone: 'bad', text: 'Unreachable' },
} as const

/** Returns the state of one direction of a link. */
export function healthOfPath(path: ApiPath | null): HealthLabel {
  if (path === null) return { tone: 'idle', text: 'Not known' }
  if (path.Kind === 'relayed') return { tone: 'warn', text: `Detour through ${path.Relay}` }
  return labels[path.Kind]
}
