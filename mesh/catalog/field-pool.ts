import type { Json, JsonObject } from '../base/json.ts'
import type { NewObject } from './types.ts'

const maxFields = 20_000

/**
 * Lets decoded objects share the top-level fields of their bodies that are equal, such as the spec
 * in all tasks of a service. That saves their memory, and that of every view cached by identity.
 * A pool serves one transaction or snapshot, so it keeps nothing alive that was deleted.
 */
export class FieldPool {
  /** By JSON text. */
  readonly #fields = new Map<string, Json>()

  /**
   * Returns an object that has the same JSON text.
   *
   * @param earlier - The stored version, whose fields are preferred.
   */
  share<Shared extends NewObject>(object: Shared, earlier?: NewObject): Shared {
    if (!isObject(object.body)) return object
    const stored = isObject(earlier?.body) ? earlier.body : {}
    const body = { ...object.body }
    for (const name of Object.keys(body)) {
      const [value, old] = [body[name], stored[name]]
      if (typeof value !== 'object' || value === null) continue
      body[name] = old !== undefined && isIdentical(value, old) ? old : this.#intern(value)
    }
    return { ...object, body, claims: object.claims.length === 0 ? noClaims : object.claims }
  }

  #intern(value: Json): Json {
    if (this.#fields.size >= maxFields) this.#fields.clear()
    return this.#fields.getOrInsert(JSON.stringify(value), value)
  }
}

const noClaims: readonly string[] = []

const isObject = (value: Json | undefined): value is JsonObject =>
  typeof value === 'object' && value !== null && !Array.isArray(value)

const isIdentical = (left: Json, right: Json): boolean =>
  JSON.stringify(left) === JSON.stringify(right)
