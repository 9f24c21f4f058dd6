import { readFileSync } from 'node:fs'
import { cpuSeconds } from '../../test/support/load/process-cost.ts'
import type { Path } from './rows.ts'

/** Somebody who proxies: all of its processes, and where it listens for what it can do. */
export interface Contender {
  readonly name: string
  readonly pids: readonly number[]
  readonly addresses: Readonly<Partial<Record<Path, string>>>
  readonly settings: string
  /** It takes a while until it is as fast as it will be. */
  readonly compilesAsItRuns?: true
}

export const able = (contenders: readonly Contender[], path: Path): Contender[] =>
  contenders.filter(({ addresses }) => addresses[path] !== undefined)

export const cpuOf = ({ pids }: Contender): number =>
  pids.reduce((sum, pid) => sum + cpuSeconds(pid), 0)

/** So that others can set up the same. */
export function tellSettings(contenders: readonly Contender[]): void {
  for (const { name, settings } of contenders) console.log(`${name}:\n${settings}`)
}

export function childrenOf(pid: number): number[] {
  const list = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim()
  return list === '' ? [] : list.split(' ').map(Number)
}

/** Every entry listens on these of its own address. */
export const ports: Readonly<Record<Path, number>> = {
  tcp: 8001,
  http: 8002,
  'far-tcp': 8003,
  'far-http': 8004,
}

export const addressesAt = (host: string, paths: readonly Path[]): Contender['addresses'] =>
  Object.fromEntries(paths.map((path) => [path, `${host}:${ports[path]}`]))
