import { readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { runProgram } from '../../test/support/daemon.ts'
import { quantile } from '../figure.ts'
import type { Stage } from './stage.ts'

export interface Answers {
  readonly perSecond: number
  readonly p99Ms: number
  readonly failed: number
}

export interface Clients {
  /**
   * With one request at a time on each, one that is due may have to wait for the answer before it, and
   * nobody counts that: there are to be so many that each asks a few dozen times a second only.
   */
  readonly connections: number
  /** Until all connections are there, answers take longer: that counts elsewhere. */
  readonly openingMs: number
}

export interface Asking {
  readonly seconds: number
  readonly perSecond?: number
}

/** By h2load: so many requests a second, whether the answers keep up or not; else as many as go. */
export async function ask(
  stage: Stage,
  address: string,
  { connections, openingMs, seconds, perSecond }: Clients & Asking,
): Promise<Answers> {
  const log = join(stage.folder, 'requests.log')
  const lastsMs = openingMs + seconds * 1000
  const pace =
    perSecond === undefined ? ['-D', `${lastsMs}ms`] : paced(connections, perSecond, lastsMs)
  const args = ['--h1', `-c${connections}`, `--log-file=${log}`, ...pace, `http://${address}/small`]
  const { code, stdout, stderr } = await runProgram('h2load', args, { timeoutMs: lastsMs + 30_000 })
  if (code !== 0) throw new Error(`h2load ended with ${code}: ${stderr}`)
  const answers = summarize(readFileSync(log, 'utf8'), openingMs)
  // It would go on with the same file.
  rmSync(log)
  // Its log has no line for a request that was cut off.
  return { ...answers, failed: Number(/ (\d+) failed,/.exec(stdout)?.[1]) }
}

/** Connections come one after the other, as their requests shall: else all would ask at once. */
function paced(connections: number, perSecond: number, lastsMs: number): string[] {
  const total = Math.ceil((perSecond * lastsMs) / 1000)
  const opened = ['-r', String(Math.ceil(perSecond / 1000)), '--rate-period=1ms']
  return ['-n', String(total), '--rps', (perSecond / connections).toFixed(3), ...opened]
}

/** A line a request: when it began, its status and how long it took, in microseconds. */
function summarize(log: string, openingMs: number): Omit<Answers, 'failed'> {
  const lines = log.trimEnd().split('\n')
  const all = lines.map((line) => line.split('\t').map(Number))
  const fromUs = (all[0]?.[0] ?? 0) + openingMs * 1000
  const requests = all.filter(([beganUs = 0]) => beganUs >= fromUs)
  if (requests.length === 0) throw new Error(`no answers after ${openingMs} ms for connecting`)
  const lastUs = requests.at(-1)?.[0] ?? 0
  const tookMs = requests.map(([, , tookUs = Number.NaN]) => tookUs / 1000)
  return {
    perSecond: (requests.length / (lastUs - fromUs)) * 1e6,
    p99Ms: quantile(tookMs, 0.99),
  }
}
