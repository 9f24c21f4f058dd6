import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import * as z from 'zod'
import type { LanHost } from '#test/support/namespaces.ts'
import type { Row } from './rows.ts'

const summary = z.object({ failed: z.int(), medianUs: z.int() })

/** The work that a proxy did during a measurement. */
export interface Work {
  readonly requests: number
  readonly bytes: number
  /** The median latency. */
  readonly medianUs: number
}

const script = join(import.meta.dirname, 'summary.lua')

/** wrk stops after this time if the benchmark fails to stop it. */
const maxSeconds = 150

/**
 * Runs wrk against `address` until `measure` settles. The load is closed-loop: each connection
 * sends its next request as soon as it has a response.
 */
export async function underLoad<Measured>(
  row: Row,
  address: string,
  measure: () => Promise<Measured>,
): Promise<Measured & z.infer<typeof summary>> {
  const limits = ['-t1', `-c${row.connections}`, `-d${maxSeconds}s`, '--timeout', '10s']
  const closing = row.closesConnections === true ? ['-H', 'Connection: close'] : []
  const args = [...limits, ...closing, '-s', script, `http://${address}/${row.file}`]
  const wrk = promisify(execFile)('wrk', args)
  const stop = (): void => void wrk.child.kill('SIGINT')
  process.once('exit', stop)
  const [{ stdout }, measured] = await Promise.all([wrk, measure().finally(stop)])
  process.off('exit', stop)
  const line = stdout.split('\n').find((each) => each.startsWith('{'))
  if (line === undefined) throw new Error(`wrk gave no summary: ${stdout}`)
  return { ...measured, ...summary.parse(JSON.parse(line)) }
}

const million = 1_000_000

/** Converts CPU seconds and work to the row's unit. A latency row gets the median latency. */
export function costOf(row: Row, work: Work, seconds: number): number {
  if (row.unit === 'µs of latency') return work.medianUs
  if (row.unit === 'ms per GB') return (seconds * 1000) / (work.bytes / 1e9)
  return (seconds * million) / work.requests
}

const wrkSummary = z.object({ failed: z.literal(0), medianUs: z.int(), requests: z.int().min(1) })

/** Runs wrk in a namespace. It rejects if a request fails. */
export async function runWrk(
  client: Pick<LanHost, 'prefix'>,
  connections: number,
  seconds: number,
  target: readonly string[],
): Promise<z.infer<typeof wrkSummary>> {
  const limits = ['-t1', `-c${connections}`, `-d${seconds}s`, '--timeout', '10s']
  const [file = '', ...args] = [...client.prefix, 'wrk', ...limits, '-s', script, ...target]
  const { stdout: output } = await promisify(execFile)(file, args)
  return wrkSummary.parse(JSON.parse(output.slice(output.indexOf('{'))))
}
