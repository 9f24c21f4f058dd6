import { readFileSync } from 'node:fs'
import { cpuSeconds } from '#test/support/load/process-cost.ts'
import type { ProxyPath } from './rows.ts'

/**
 * A running proxy in a benchmark: its processes, and its `host:port` for each path that it serves.
 */
export interface ProxyUnderTest {
  readonly name: string
  readonly pids: readonly number[]
  readonly addresses: Readonly<Partial<Record<ProxyPath, string>>>
  readonly settings: string
  /** Set for JIT-compiled proxies, which need time to reach their full speed. */
  readonly needsWarmUp?: true
}

export const proxiesServing = (
  proxies: readonly ProxyUnderTest[],
  path: ProxyPath,
): ProxyUnderTest[] => proxies.filter(({ addresses }) => addresses[path] !== undefined)

export const cpuSecondsOf = ({ pids }: ProxyUnderTest): number =>
  pids.reduce((sum, pid) => sum + cpuSeconds(pid), 0)

/** Prints each proxy's configuration, so that the results can be reproduced. */
export function printSettings(proxies: readonly ProxyUnderTest[]): void {
  for (const { name, settings } of proxies) console.log(`${name}:\n${settings}`)
}

export function childrenOf(pid: number): number[] {
  const list = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim()
  return list === '' ? [] : list.split(' ').map(Number)
}

/** The port of each path. Every proxy listens on an address of its own. */
export const ports: Readonly<Record<ProxyPath, number>> = {
  tcp: 8001,
  http: 8002,
  'far-tcp': 8003,
  'far-http': 8004,
}

export const addressesAt = (
  host: string,
  paths: readonly ProxyPath[],
): ProxyUnderTest['addresses'] =>
  Object.fromEntries(paths.map((path) => [path, `${host}:${ports[path]}`]))
