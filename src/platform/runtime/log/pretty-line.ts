const levelNames: Readonly<Record<string, string>> = {
  '20': 'debug',
  '30': 'info ',
  '40': 'WARN ',
  '50': 'ERROR',
}

/** The syslog priorities of pino's levels (sd-daemon(3)). */
const priorities: Readonly<Record<string, number>> = { '20': 7, '30': 6, '40': 4, '50': 3 }

/**
 * Returns the function that converts pino's JSON lines for standard error. For the journal, a line
 * starts with its priority, and text has no time, level or node, because the journal records them.
 */
export function lineFormatter(
  format: 'json' | 'pretty',
  isJournal: boolean,
): (line: string) => string {
  if (!isJournal) return format === 'json' ? (line) => line : formatPrettyLine
  return (line) => {
    const { level, time: _time, hostname: _hostname, ...entry } = JSON.parse(line) as LogEntry
    return `<${priorities[String(level)] ?? 6}>${format === 'json' ? line : formatEntry([], entry)}`
  }
}

type LogEntry = Readonly<Record<string, unknown>>

/** Converts one of pino's JSON lines to text: time, level, node, area, message, fields. */
export function formatPrettyLine(line: string): string {
  const { level, time, hostname, ...entry } = JSON.parse(line) as LogEntry
  const timeOfDay = new Date(Number(time)).toISOString().slice(11, 23)
  return formatEntry([timeOfDay, levelNames[String(level)], hostname], entry)
}

function formatEntry(prefix: readonly unknown[], { area, msg, err, ...fields }: LogEntry): string {
  const formatted = formatFields(fields)
  const message = (err as { message?: unknown } | null | undefined)?.message
  const reason = err === undefined ? [] : [`err=${formatValue(message ?? err)}`]
  // A message such as "backup run ended" names its area itself, also one in the plural.
  const [subject] = String(msg).split(' ', 1)
  const isRepeated = area === subject || area === `${subject}s`
  const parts = [...prefix, isRepeated ? '' : area, String(msg), ...formatted, ...reason]
  return `${parts.filter((part) => typeof part === 'string' && part !== '').join(' ')}\n`
}

/**
 * Formats `key=value` pairs. An id and its name become one, shortened as in `ps`:
 * `task=web.1(k3x…)`.
 */
function formatFields(fields: Readonly<Record<string, unknown>>): string[] {
  const hasName = (field: string): boolean =>
    typeof fields[field] === 'string' && typeof fields[`${field}Name`] === 'string'
  return Object.entries(fields).flatMap(([field, value]) => {
    if (field.endsWith('Name') && hasName(field.slice(0, -'Name'.length))) return []
    if (!hasName(field)) return [`${field}=${formatValue(value)}`]
    const nameAndId = `${String(fields[`${field}Name`])}(${String(value).slice(0, 12)})`
    return [`${field}=${formatValue(nameAndId)}`]
  })
}

function formatValue(value: unknown): string {
  if (typeof value === 'string' && !/[\s"=]/.test(value)) return value
  return JSON.stringify(value) ?? 'undefined'
}
