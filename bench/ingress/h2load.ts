import { readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { runProgram } from '#test/support/daemon.ts'
import { quantile } from '../result.ts'
import type { Sandbox } from './sandbox.ts'

export interface LoadStats {
  readonly perSecond: number
  readonly p99Ms: number
  readonly failed: number
}

export interface LoadClients {
  /**
   * Each connection has one request in flight, so a request that is due can be delayed unmeasured
   * (coordinated omission). Use enough connections that each sends only a few dozen a second.
   */
  readonly connections: number
  /** Time to open all connections. Requests in this period are not counted. */
  readonly openingMs: number
}

export interface LoadRate {
  readonly seconds: number
  readonly perSecond?: number
}

/** Sends requests with h2load, at `perSecond` if that is set, and otherwise as fast as possible. */
export async function runH2load(
  sandbox: Sandbox,
  address: string,
  { connections, openingMs, seconds, perSecond }: LoadClients & LoadRate,
): Promise<LoadStats> {
  const log = join(sandbox.folder, 'requests.log')
  const durationMs = openingMs + seconds * 1000
  const pace =
    perSecond === undefined
      ? ['-D', `${durationMs}ms`]
      : rateArguments(connections, perSecond, durationMs)
  const args = ['--h1', `-c${connections}`, `--log-file=${log}`, ...pace, `http://${address}/small`]
  const { code, stdout, stderr } = await runProgram('h2load', args, {
    timeoutMs: durationMs + 30_000,
  })
  if (code !== 0) throw new Error(`h2load exited with ${code}: ${stderr}`)
  const stats = summarize(readFileSync(log, 'utf8'), openingMs)
  // h2load appends to an existing log.
  rmSync(log)
  // The log has no line for an aborted request.
  return { ...stats, failed: Number(/ (\d+) failed,/.exec(stdout)?.[1]) }
}

/** Opens the connections gradually, so that their requests are spread evenly over time. */
function rateArguments(connections: number, perSecond: number, durationMs: number): string[] {
  const total = Math.ceil((perSecond * durationMs) / 1000)
  const opened = ['-r', String(Math.ceil(perSecond / 1000)), '--rate-period=1ms']
  return ['-n', String(total), '--rps', (perSecond / connections).toFixed(3), ...opened]
}

/**
 * Parses h2load's log. Each line has a request's start time, status and latency, in microseconds.
 */
function summarize(log: string, openingMs: number): Omit<LoadStats, 'failed'> {
  const lines = log.trimEnd().split('\n')
  const all = lines.map((line) => line.split('\t').map(Number))
  const fromUs = (all[0]?.[0] ?? 0) + openingMs * 1000
  const requests = all.filter(([startUs = 0]) => startUs >= fromUs)
  if (requests.length === 0) throw new Error(`no responses after ${openingMs} ms for connecting`)
  const lastUs = requests.at(-1)?.[0] ?? 0
  const latenciesMs = requests.map(([, , latencyUs = Number.NaN]) => latencyUs / 1000)
  return {
    perSecond: (requests.length / (lastUs - fromUs)) * 1e6,
    p99Ms: quantile(latenciesMs, 0.99),
  }
}
