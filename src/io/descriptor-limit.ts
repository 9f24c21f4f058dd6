import { readFileSync } from 'node:fs'

const reservedDescriptors = 32

/** What `ulimit -n` says; Node has raised it as far as it may. */
export function descriptorLimit(): number {
  if (process.platform !== 'linux') return Infinity
  const [, limit] = /^Max open files\s+(\d+)/m.exec(readFileSync('/proc/self/limits', 'utf8')) ?? []
  return limit === undefined ? Infinity : Number(limit)
}

/**
 * The last descriptors, of which no socket of Node's keeps one. Without any, libuv frees a spare one to
 * refuse clients; when another thread takes that, it tries to accept without pause and without a word.
 */
export class DescriptorReserve {
  readonly #first = descriptorLimit() - reservedDescriptors

  /** A new descriptor has the lowest number that is free. */
  has(fd: number): boolean {
    return fd >= this.#first
  }
}
