import { applyTransaction } from '#mesh/catalog/apply-transaction.ts'
import { Catalog } from '#mesh/catalog/catalog.ts'
import type { ApplyResult, CatalogDelta, Transaction } from '#mesh/catalog/types.ts'

/** A transaction that was applied, with the catalog before and after it. */
export interface Commit {
  readonly before: Catalog
  readonly after: Catalog
  readonly transaction: Transaction
}

/**
 * The committed Raft log without the consensus: applies transactions and keeps every catalog
 * version.
 */
export class CommittedLog {
  readonly #catalogs: Catalog[] = [Catalog.empty]
  readonly #deltas: CatalogDelta[] = []
  readonly #listeners: ((commit: Commit) => void)[] = []

  get index(): number {
    return this.#deltas.length
  }

  get catalog(): Catalog {
    return this.at(this.index)
  }

  at(index: number): Catalog {
    return this.#catalogs[index] ?? Catalog.empty
  }

  /** The changes of the entry at `index`. */
  delta(index: number): CatalogDelta | undefined {
    return this.#deltas[index - 1]
  }

  onCommit(listener: (commit: Commit) => void): void {
    this.#listeners.push(listener)
  }

  append(transaction: Transaction): ApplyResult {
    const before = this.catalog
    const { catalog, result, delta } = applyTransaction(before, transaction, this.index + 1)
    this.#catalogs.push(catalog)
    this.#deltas.push(delta)
    if (result.kind === 'applied') {
      for (const listener of this.#listeners) listener({ before, after: catalog, transaction })
    }
    return result
  }
}
