// Structural comparison of catalog bodies, used to skip writes that would change nothing.
import type { Json, JsonObject } from '../../mesh/base/json.ts'

/** Deep equality of JSON values. Unlike `util.isDeepStrictEqual`, `undefined` equals absent. */
export function jsonEqual(left: unknown, right: unknown): boolean {
  return valuesEqual(left as Json | undefined, right as Json | undefined)
}

function valuesEqual(left: Json | undefined, right: Json | undefined): boolean {
  if (left === right) return true
  if (typeof left !== 'object' || typeof right !== 'object') return false
  if (left === null || right === null) return false
  if (isList(left) || isList(right)) return isList(left) && isList(right) && listsEqual(left, right)
  return objectsEqual(left, right)
}

function listsEqual(left: readonly Json[], right: readonly Json[]): boolean {
  return left.length === right.length && left.every((item, at) => valuesEqual(item, right[at]))
}

function objectsEqual(left: JsonObject, right: JsonObject): boolean {
  return (
    Object.keys(left).every((name) => valuesEqual(left[name], right[name])) &&
    Object.keys(right).every((name) => Object.hasOwn(left, name) || right[name] === undefined)
  )
}

/** `Array.isArray` does not narrow read-only lists. */
const isList = (value: Json): value is readonly Json[] => Array.isArray(value)
