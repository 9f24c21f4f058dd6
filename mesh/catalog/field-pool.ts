import { isJsonObject, type Json } from '../base/json.ts'
import type { NewObject } from './types.ts'

const maxFields = 20_000

/**
 * Lets decoded objects share the top-level fields of their bodies that are equal, such as the spec
 * in all tasks of a service. That saves their memory, and that of every view cached by identity.
 * A pool serves one transaction or snapshot, so it keeps nothing alive that was deleted.
 */
export class FieldPool {
  /** The pooled field values, by their JSON text. */
  readonly #fields = new Map<string, Json>()
  /**
   * The last pooled value of each field name. Successive objects are often alike, and comparing is
   * cheaper than serialising.
   */
  readonly #latest = new Map<string, Json>()

  /**
   * Returns an equal object whose body uses the pool's instances of its fields. The JSON text stays
   * the same.
   *
   * @param earlier - The stored version, whose fields are preferred.
   */
  share<Shared extends NewObject>(object: Shared, earlier?: NewObject): Shared {
    if (!isJsonObject(object.body)) return object
    const stored = isJsonObject(earlier?.body) ? earlier.body : {}
    const body = { ...object.body }
    for (const name of Object.keys(body)) {
      const value = body[name]
      const old = stored[name]
      if (typeof value !== 'object' || value === null) continue
      body[name] = old !== undefined && isIdentical(value, old) ? old : this.#intern(name, value)
    }
    return { ...object, body, claims: object.claims.length === 0 ? noClaims : object.claims }
  }

  #intern(name: string, value: Json): Json {
    const latest = this.#latest.get(name)
    if (latest !== undefined && isIdentical(value, latest)) return latest
    if (this.#fields.size >= maxFields) this.#fields.clear()
    const shared = this.#fields.getOrInsert(JSON.stringify(value), value)
    this.#latest.set(name, shared)
    return shared
  }
}

const noClaims: readonly string[] = []

/** Whether two values have the same JSON text, so the order of their keys matters. */
function isIdentical(left: Json | undefined, right: Json | undefined): boolean {
  if (left === right) return true
  if (Array.isArray(left) && Array.isArray(right)) {
    return left.length === right.length && left.every((item, at) => isIdentical(item, right[at]))
  }
  if (!isJsonObject(left) || !isJsonObject(right)) return false
  const names = Object.keys(right)
  let at = 0
  for (const name in left) {
    if (name !== names[at++] || !isIdentical(left[name], right[name])) return false
  }
  return at === names.length
}
