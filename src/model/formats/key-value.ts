/** Splits `key=value` at the first `=`. A bare `key` has the value `undefined`. */
export function splitKeyValue(text: string): [key: string, value?: string] {
  const at = text.indexOf('=')
  return at < 0 ? [text] : [text.slice(0, at), text.slice(at + 1)]
}

/** Converts `key=value` entries to a map. A bare `key` has an empty value. */
export const keyValueMap = (entries: readonly string[]): Record<string, string> =>
  Object.fromEntries(entries.map(splitKeyValue).map(([key, value = '']) => [key, value]))
