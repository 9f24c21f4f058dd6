// Gives the parts of a compilation the identity that they had in the last compilation, if they are equal.
// What is derived from such a part can then be cached by it.
import { memoize } from '../catalog-object.ts'
import { jsonEqual } from '../json-equal.ts'
import type { LinkedRouter } from './build-routes.ts'
import { hasSameItems, type RouterDeclaration } from './declarations.ts'
import type { EdgeSettings } from './settings.ts'

let lastStatic: EdgeSettings | undefined

/**
 * Returns the settings without the dynamic file and the bindings. The result keeps its identity while
 * only those two change.
 */
export const staticSettingsOf: (settings: EdgeSettings) => EdgeSettings = memoize(
  ({ Dynamic: _file, Bindings: _bindings, ...others }: EdgeSettings) => {
    if (lastStatic === undefined || !jsonEqual(lastStatic, others)) lastStatic = others
    return lastStatic
  },
)

/** Remembers how each router was last linked. */
export class LinkCache {
  readonly #last = new WeakMap<RouterDeclaration, LinkedRouter>()

  /** Returns the router's last link if that equals `linked`, and otherwise `linked`. */
  reuse(linked: LinkedRouter): LinkedRouter {
    const last = this.#last.get(linked.router)
    if (last !== undefined && hasSameFields(last, linked)) return last
    this.#last.set(linked.router, linked)
    return linked
  }
}

/** Compares all fields by identity, but lists by their items and a `target` by its fields. */
function hasSameFields<Value extends object>(left: Value, right: Value): boolean {
  for (const name in right) if (!(name in left)) return false
  for (const name in left) {
    const own = left[name]
    const other = right[name]
    if (own === other) continue
    const isSame =
      name === 'target'
        ? hasSameFields(own as object, other as object)
        : Array.isArray(own) && Array.isArray(other) && hasSameItems(own, other)
    if (!isSame) return false
  }
  return true
}
