/** Counts the listeners on each port, across all of their addresses. */
export class PortRefcount {
  readonly #counts = new Map<number, number>()

  has(port: number): boolean {
    return this.#counts.has(port)
  }

  enter(port: number): void {
    this.#counts.set(port, (this.#counts.get(port) ?? 0) + 1)
  }

  /** Returns true if that was the port's last listener. */
  leave(port: number): boolean {
    const remaining = (this.#counts.get(port) ?? 0) - 1
    if (remaining > 0) this.#counts.set(port, remaining)
    else this.#counts.delete(port)
    return remaining <= 0
  }
}
