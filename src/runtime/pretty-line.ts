const levelNames: Readonly<Record<string, string>> = {
  '20': 'debug',
  '30': 'info ',
  '40': 'WARN ',
  '50': 'ERROR',
}

/** One of pino's JSON lines as a person reads it: time, level, node, area, message, facts. */
export function prettyLine(line: string): string {
  const parsed = JSON.parse(line) as Record<string, unknown>
  const { level, time, area, hostname, msg, err, ...facts } = parsed
  const clock = new Date(Number(time)).toISOString().slice(11, 23)
  const who = [hostname, area].filter((part) => typeof part === 'string').join(' ')
  const shown = showFacts(facts)
  const message = (err as { message?: unknown } | null | undefined)?.message
  const reason = err === undefined ? [] : [`err=${show(message ?? err)}`]
  const parts = [clock, levelNames[String(level)], who, String(msg), ...shown, ...reason]
  return `${parts.filter((part) => part !== '').join(' ')}\n`
}

/** An id and its name become one field, with the id as short as `ps` shows it: `task=web.1(k3x…)`. */
function showFacts(facts: Readonly<Record<string, unknown>>): string[] {
  const hasName = (field: string): boolean =>
    typeof facts[field] === 'string' && typeof facts[`${field}Name`] === 'string'
  return Object.entries(facts).flatMap(([field, value]) => {
    if (field.endsWith('Name') && hasName(field.slice(0, -'Name'.length))) return []
    if (!hasName(field)) return [`${field}=${show(value)}`]
    return [`${field}=${show(`${String(facts[`${field}Name`])}(${String(value).slice(0, 12)})`)}`]
  })
}

function show(value: unknown): string {
  if (typeof value === 'string' && !/[\s"=]/.test(value)) return value
  return JSON.stringify(value) ?? 'undefined'
}
