export interface Indexed {
  /** The roster's own. */
  setIndex: number
}

/**
 * Who is here, where thousands come and go each second. A `Set` of V8's leaves its former tables
 * behind, and once one of them is old, each holds the next and whoever was in it, until the whole
 * heap is swept: all that is short-lived then lives long. This one has but one list.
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

  /** The last one takes its seat. Nothing happens when it has left before. */
  delete(member: Member): void {
    const { setIndex } = member
    if (this.#members[setIndex] !== member) return
    const last = this.#members.pop()
    if (last === undefined || last === member) return
    this.#members[setIndex] = last
    last.setIndex = setIndex
  }

  /** Over those who are here now, whoever leaves meanwhile. */
  [Symbol.iterator](): Iterator<Member> {
    return [...this.#members].values()
  }
}
