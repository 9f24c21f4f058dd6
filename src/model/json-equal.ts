// Structural comparison of catalog bodies, used to skip writes that would change nothing.
import { isJsonObject } from '#mesh/base/json.ts'

/** Deep equality of JSON values. Unlike `util.isDeepStrictEqual`, `undefined` equals absent. */
export function jsonEqual(left: unknown, right: unknown): boolean {
  if (left === right) return true
  if (Array.isArray(left) && Array.isArray(right)) {
    return left.length === right.length && left.every((item, at) => jsonEqual(item, right[at]))
  }
  return (
    isJsonObject(left) &&
    isJsonObject(right) &&
    Object.keys(left).every((name) => jsonEqual(left[name], right[name])) &&
    Object.keys(right).every((name) => Object.hasOwn(left, name) || right[name] === undefined)
  )
}
