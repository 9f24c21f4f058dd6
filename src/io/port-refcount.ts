/** How many listen on each port, at whatever address. */
export class PortRefcount {
  readonly #users = new Map<number, number>()

  has(port: number): boolean {
    return this.#users.has(port)
  }

  enter(port: number): void {
    this.#users.set(port, (this.#users.get(port) ?? 0) + 1)
  }

  /** True when it was the last one there. */
  leave(port: number): boolean {
    const left = (this.#users.get(port) ?? 0) - 1
    if (left > 0) this.#users.set(port, left)
    else this.#users.delete(port)
    return left <= 0
  }
}
