import { readFileSync } from 'node:fs'

/** What `ulimit -n` says; Node has raised it as far as it may. */
export function descriptorLimit(): number {
  if (process.platform !== 'linux') return Infinity
  const [, limit] = /^Max open files\s+(\d+)/m.exec(readFileSync('/proc/self/limits', 'utf8')) ?? []
  return limit === undefined ? Infinity : Number(limit)
}
