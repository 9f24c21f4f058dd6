import { parseGoDuration } from '../../formats/units.ts'
import { usage } from '../command-error.ts'
import type { Io } from '../io.ts'

const datePattern =
  /^\d{4}-\d\d-\d\d(?:T\d\d(?::\d\d(?::\d\d(?:\.\d{1,9})?)?)?)?(?:Z|[+-]\d\d:\d\d)?$/

/** `42m` ago, a date as docker takes it, or seconds since 1970; as the API wants it. */
export function parseMoment(io: Io, flag: string, text: string | undefined): string | undefined {
  if (text === undefined || text === '') return undefined
  if (/^\d+(?:\.\d{1,9})?$/.test(text)) return text
  const agoMs = /^[+-]/.test(text) ? null : parseGoDuration(text, { allowDays: true })
  if (agoMs !== null) return ((io.nowMs() - agoMs) / 1000).toFixed(3)
  const ms = datePattern.test(text) ? Date.parse(whole(text)) : NaN
  if (!Number.isNaN(ms)) return (ms / 1000).toFixed(3)
  throw usage(
    `invalid --${flag} ${JSON.stringify(text)}`,
    'write a duration such as 10m, or a date such as 2026-01-02T15:04:05',
  )
}

/** JavaScript wants minutes where there are hours, and takes a bare date as UTC. */
function whole(text: string): string {
  if (/^\d{4}-\d\d-\d\d$/.test(text)) return `${text}T00:00`
  return text.replace(/T(\d\d)(?=Z|[+-]|$)/, 'T$1:00')
}
