import { RE2JS } from 're2js'
import type { DirectResponse } from '../http/message/local-reply.ts'

/** Limit on the result of a replacement: the longest target that the request parser accepts. */
const maxResultLength = 32 * 1024
/**
 * Limit on the work of one replacement, in characters searched. Each search may read the rest of
 * the text, so the work is the text's length times the matches.
 */
const maxSearchedLength = 512 * 1024

/** The response if a replacement exceeds a limit. */
export const targetTooLong: DirectResponse = {
  status: 414,
  reason: 'the request target is too long to be rewritten',
}

/**
 * Compiles Go's `Regexp.ReplaceAllString`. In `template`, `$1`, `${1}` and `${name}` stand for groups,
 * an unknown group is empty, and `$$` is a dollar sign.
 *
 * @returns A function that returns null if the pattern does not match, or `targetTooLong`.
 * @throws Error if the pattern is invalid.
 */
export function compileReplacement(
  pattern: string,
  template: string,
): (text: string) => string | DirectResponse | null {
  const compiled = RE2JS.compile(pattern)
  const namedGroups = new Map<string, number>(Object.entries(compiled.namedGroups()))
  const groupCount = compiled.groupCount()

  return (text) => {
    const matcher = compiled.matcher(text)
    let expandedLength = 0
    const expand = (_: string, braced?: string, bare?: string): string => {
      const name = braced ?? bare
      if (name === undefined) return '$'
      const group = /^\d+$/.test(name) ? Number(name) : namedGroups.get(name)
      if (group === undefined || group > groupCount || expandedLength > maxResultLength) return ''
      const value = matcher.group(group) ?? ''
      expandedLength += value.length
      return value
    }

    let result = ''
    let end = -1
    for (let searched = 0; matcher.find(); searched += text.length) {
      if (result.length > maxResultLength || searched > maxSearchedLength) return targetTooLong
      // Go ignores an empty match that directly follows another match.
      if (matcher.end() === end) continue
      result += text.slice(Math.max(0, end), matcher.start())
      result += template.replaceAll(/\$(?:\$|\{(\w+)\}|(\w+))/g, expand)
      end = matcher.end()
    }

    if (end < 0) return null
    result += text.slice(end)
    return result.length > maxResultLength ? targetTooLong : result
  }
}
