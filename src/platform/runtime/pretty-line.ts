const levelNames: Readonly<Record<string, string>> = {
  '20': 'debug',
  '30': 'info ',
  '40': 'WARN ',
  '50': 'ERROR',
}

/** Converts one of pino's JSON lines to text: time, level, node, area, message, fields. */
export function formatPrettyLine(line: string): string {
  const parsed = JSON.parse(line) as Record<string, unknown>
  const { level, time, area, hostname, msg, err, ...fields } = parsed
  const timeOfDay = new Date(Number(time)).toISOString().slice(11, 23)
  const source = [hostname, area].filter((part) => typeof part === 'string').join(' ')
  const formatted = formatFields(fields)
  const message = (err as { message?: unknown } | null | undefined)?.message
  const reason = err === undefined ? [] : [`err=${formatValue(message ?? err)}`]
  const parts = [timeOfDay, levelNames[String(level)], source, String(msg), ...formatted, ...reason]
  return `${parts.filter((part) => part !== '').join(' ')}\n`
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
