const done = (): void => {}

/** What is to be done once, in its order; there is some in every turn, and no list is made for it. */
export class DeferredQueue {
  /** As many as count, and then places of earlier ones. */
  #actions: (() => void)[] = []
  #count = 0
  /** Of the last run: the next one fills it. */
  #spare: (() => void)[] = []

  get isEmpty(): boolean {
    return this.#count === 0
  }

  add(action: () => void): void {
    this.#actions[this.#count] = action
    this.#count += 1
  }

  /** What an action adds comes the next time. */
  run(): void {
    const actions = this.#actions
    const count = this.#count
    this.#actions = this.#spare
    this.#spare = actions
    this.#count = 0
    for (let at = 0; at < count; at++) {
      const action = actions[at]
      actions[at] = done
      action?.()
    }
  }
}
