/** A possible member of one `IndexedSet`. */
export interface Indexed {
  /** The member's position. Only the set may use it. */
  setIndex: number
}

/**
 * An unordered set for members that come and go thousands of times a second, kept in one array.
 *
 * V8's `Set` replaces its table on rehash and links the old table to the new one. Once one table is
 * in the old generation, it keeps all later tables and their members alive until a full collection.
 */
export class IndexedSet<Member extends Indexed> {
  readonly #members: Member[] = []

  get size(): number {
    return this.#members.length
  }

  add(member: Member): void {
    member.setIndex = this.#members.length
    this.#members.push(member)
  }

  /**
   * Removes `member`, and moves the last member into its place. Does nothing if `member` is not in
   * the set.
   */
  delete(member: Member): void {
    const { setIndex } = member
    if (this.#members[setIndex] !== member) return
    const last = this.#members.pop()
    if (last === undefined || last === member) return
    this.#members[setIndex] = last
    last.setIndex = setIndex
  }

  /** Iterates over a snapshot, so members may be deleted meanwhile. */
  [Symbol.iterator](): Iterator<Member> {
    return [...this.#members].values()
  }
}
