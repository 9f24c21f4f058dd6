// A measure of a manager's work that is the same on every machine.
import { CatalogView } from '#mesh/catalog/catalog-view.ts'

/** About the size of a task. */
const charactersPerObject = 400

/**
 * Counts the objects that this process reads from a view of the catalog or applies to one, and those
 * that it encodes or decodes as JSON.
 */
export class WorkCounter implements Disposable {
  objects = 0
  readonly #scope = new DisposableStack()

  constructor() {
    // oxlint-disable-next-line typescript/unbound-method -- Each is called with its view.
    const { get, list, lookup, apply } = CatalogView.prototype
    const { stringify, parse } = JSON
    this.#scope.defer(() => {
      Object.assign(CatalogView.prototype, { get, list, lookup, apply })
      Object.assign(JSON, { stringify, parse })
    })

    // These run millions of times. A proxy would be slow, and `mock.method` would keep every argument.
    const count = <Result>(objects: number, result: Result): Result => {
      this.objects += objects
      return result
    }
    const countEach = <Item>(items: readonly Item[]): readonly Item[] => count(items.length, items)

    CatalogView.prototype.get = function (kind, id) {
      return count(1, get.call(this, kind, id))
    }
    CatalogView.prototype.list = function (kind) {
      return countEach(list.call(this, kind))
    }
    CatalogView.prototype.lookup = function (index, key) {
      return countEach(lookup.call(this, index, key))
    }
    CatalogView.prototype.apply = function (delta) {
      countEach(delta.upserts)
      countEach(delta.removals)
      apply.call(this, delta)
    }
    JSON.parse = (text, reviver) => count(text.length / charactersPerObject, parse(text, reviver))
    JSON.stringify = (value, replacer, space) => {
      const text = stringify(value, replacer as never, space)
      return count((text?.length ?? 0) / charactersPerObject, text)
    }
  }

  [Symbol.dispose](): void {
    this.#scope.dispose()
  }
}
