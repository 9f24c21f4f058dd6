// Numbers and times for display. An unknown value is a dash.

type Measured = number | null | undefined

const unknown = '–'
const integers = new Intl.NumberFormat('en', { maximumFractionDigits: 0 })
const isKnown = (value: Measured): value is number => value !== null && value !== undefined

/** Formats a count or a rate: `0.25`, `7.5`, `1,204`. */
export function formatNumber(value: Measured): string {
  if (!isKnown(value)) return unknown
  return value >= 10 ? integers.format(value) : String(Number(value.toFixed(value < 1 ? 2 : 1)))
}

/** Formats milliseconds: `12 ms`, `1.5 s`. */
export function formatLatency(ms: Measured): string {
  if (!isKnown(ms)) return unknown
  return ms < 1000 ? `${formatNumber(ms)} ms` : `${formatNumber(ms / 1000)} s`
}

/** Formats a share from 0 to 1 as a percentage. A share that is not zero is never shown as `0%`. */
export function formatPercent(share: Measured): string {
  if (!isKnown(share)) return unknown
  return share > 0 && share < 0.0001 ? '<0.01%' : `${formatNumber(share * 100)}%`
}

/** Formats a use of CPU, where 1 is one fully used CPU: `0.25 CPUs`, `0.0034 CPUs`, `<0.001 CPUs`. */
export function formatCpus(cpus: Measured): string {
  if (!isKnown(cpus)) return unknown
  if (cpus > 0 && cpus < 0.001) return '<0.001 CPUs'
  const amount = cpus < 0.1 ? Number(cpus.toPrecision(2)) : formatNumber(cpus)
  return `${amount} ${cpus === 1 ? 'CPU' : 'CPUs'}`
}

const byteUnits = ['B', 'KiB', 'MiB', 'GiB', 'TiB']

/** Formats bytes in binary units. */
export function formatSize(bytes: Measured): string {
  if (!isKnown(bytes)) return unknown
  const unit = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), byteUnits.length - 1)
  return `${formatNumber(bytes / 1024 ** unit)} ${byteUnits[unit]}`
}

/** Formats bytes per second. */
export const formatThroughput = (bytes: Measured): string =>
  isKnown(bytes) ? `${formatSize(bytes)}/s` : unknown

/** Formats a count with its noun: `1 task`, `2 tasks`. */
export const countOf = (count: number, noun: string): string =>
  `${integers.format(count)} ${noun}${count === 1 ? '' : 's'}`

/** Formats the distance of a time from now: `5 minutes ago`, `in 60 days`. */
export function formatRelative(atMs: number, nowMs: number): string {
  const minutes = Math.floor(Math.abs(atMs - nowMs) / 60_000)
  if (minutes === 0) return 'just now'
  const text = formatMinutes(minutes)
  return atMs < nowMs ? `${text} ago` : `in ${text}`
}

/** Formats a time at which something should begin: `in 60 days`, or `due now` once it is near or has passed. */
export const formatDue = (atMs: number, nowMs: number): string =>
  atMs - nowMs < 60_000 ? 'due now' : formatRelative(atMs, nowMs)

function formatMinutes(minutes: number): string {
  if (minutes < 120) return countOf(minutes, 'minute')
  if (minutes < 48 * 60) return countOf(Math.floor(minutes / 60), 'hour')
  return countOf(Math.floor(minutes / (24 * 60)), 'day')
}

/** Formats a time of the last day to the minute: `14:05`, `yesterday 23:50`. */
export function formatMinute(atMs: number, nowMs: number): string {
  const isToday = new Date(atMs).getDate() === new Date(nowMs).getDate()
  return `${isToday ? '' : 'yesterday '}${formatClock(atMs).slice(0, 5)}`
}

/** Formats the local time of day as `HH:MM:SS`. */
export const formatClock = (atMs: number): string => new Date(atMs).toTimeString().slice(0, 8)
