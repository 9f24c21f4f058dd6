import { RE2JS } from 're2js'

/** A replacement stops growing here. The request is then too large, and is rejected. */
const maxResultLength = 128 * 1024

/**
 * Compiles Go's `Regexp.ReplaceAllString`. In `template`, `$1`, `${1}` and `${name}` stand for groups,
 * an unknown group is empty, and `$$` is a dollar sign.
 *
 * @returns A function that returns null if the pattern does not match.
 * @throws Error if the pattern is invalid.
 */
export function compileReplacement(
  pattern: string,
  template: string,
): (text: string) => string | null {
  const compiled = RE2JS.compile(pattern)
  const namedGroups = new Map<string, number>(Object.entries(compiled.namedGroups()))
  const groupCount = compiled.groupCount()
  return (text) => {
    const matcher = compiled.matcher(text)
    const expand = (_: string, braced?: string, bare?: string): string => {
      const name = braced ?? bare
      if (name === undefined) return '$'
      const group = /^\d+$/.test(name) ? Number(name) : namedGroups.get(name)
      return group === undefined || group > groupCount ? '' : (matcher.group(group) ?? '')
    }
    let result = ''
    let end = -1
    while (result.length <= maxResultLength && matcher.find()) {
      // Go ignores an empty match that directly follows another match.
      if (matcher.end() === end) continue
      result += text.slice(Math.max(0, end), matcher.start())
      result += template.replaceAll(/\$(?:\$|\{(\w+)\}|(\w+))/g, expand)
      end = matcher.end()
    }
    return end < 0 ? null : result + text.slice(end)
  }
}
