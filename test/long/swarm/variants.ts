// Generates requests from a full one, by changing one field at a time.
import { isJsonObject } from '#mesh/base/json.ts'

type Path = readonly string[]

/** An object in a list changes only field by field. */
function pathsOf(value: unknown, path: Path = []): Path[] {
  if (typeof value !== 'object' || value === null) return []
  return Object.entries(value).flatMap(([key, inner]) => [
    ...(Array.isArray(value) && typeof inner === 'object' ? [] : [[...path, key]]),
    ...pathsOf(inner, [...path, key]),
  ])
}

function replace(value: unknown, [key, ...rest]: Path, change: (old: unknown) => unknown): unknown {
  if (key === undefined) return change(value)
  const inner = replace((value as Record<string, unknown>)[key], rest, change)
  return Array.isArray(value)
    ? value.with(Number(key), inner)
    : { ...(value as object), [key]: inner }
}

function emptyOf(value: unknown): unknown {
  if (typeof value === 'object') return Array.isArray(value) ? [] : {}
  return { string: '', number: 0 }[typeof value as string] ?? false
}

/** The keys of maps are in lower case in every request, so they stay the same. */
function inLowerCase(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(inLowerCase)
  if (!isJsonObject(value)) return value
  return Object.fromEntries(
    Object.entries(value).map(([key, inner]) => [key.toLowerCase(), inLowerCase(inner)]),
  )
}

/**
 * Returns `full` as it is, with names in lower case, with an unknown field, and with each field at
 * every depth null and empty, by a name such as `Labels.a null`.
 *
 * @param fixed - The names of fields that no variant changes.
 */
export function variantsOf(full: object, fixed: readonly string[] = []): Map<string, unknown> {
  const paths = pathsOf(full).filter((path) => !path.some((key) => fixed.includes(key)))
  return new Map<string, unknown>([
    ['full', full],
    ['lower case', inLowerCase(full)],
    ['unknown field', { ...full, unknown: 1 }],
    ...paths.flatMap((path): [string, unknown][] => [
      [`${path.join('.')} null`, replace(full, path, () => null)],
      [`${path.join('.')} empty`, replace(full, path, emptyOf)],
    ]),
  ])
}
