import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import * as z from 'zod'
import type { Row } from './rows.ts'

const summary = z.object({ failed: z.int(), medianUs: z.int() })

/** What was done meanwhile. */
export interface Work {
  readonly requests: number
  readonly bytes: number
  /** Half of the answers took no longer. */
  readonly medianUs: number
}

const script = join(import.meta.dirname, 'summary.lua')

/** Should nobody end it. */
const secondsMost = 150

/**
 * As much as goes, by wrk, for as long as `meanwhile` takes: every connection asks again as soon as
 * it has its answer.
 */
export async function underLoad<Found>(
  row: Row,
  address: string,
  meanwhile: () => Promise<Found>,
): Promise<Found & z.infer<typeof summary>> {
  const limits = ['-t1', `-c${row.connections}`, `-d${secondsMost}s`, '--timeout', '10s']
  const closing = row.closes === true ? ['-H', 'Connection: close'] : []
  const args = [...limits, ...closing, '-s', script, `http://${address}/${row.file}`]
  const wrk = promisify(execFile)('wrk', args)
  const end = (): void => void wrk.child.kill('SIGINT')
  process.once('exit', end)
  const [{ stdout }, found] = await Promise.all([wrk, meanwhile().finally(end)])
  process.off('exit', end)
  const line = stdout.split('\n').find((each) => each.startsWith('{'))
  if (line === undefined) throw new Error(`wrk gave no summary: ${stdout}`)
  return { ...found, ...summary.parse(JSON.parse(line)) }
}

const million = 1_000_000

/** What that much CPU for that work is, in the row's unit; or how long it took. */
export function costOf(row: Row, work: Work, seconds: number): number {
  if (row.unit === 'µs to an answer') return work.medianUs
  if (row.unit === 'ms per GB') return (seconds * 1000) / (work.bytes / 1e9)
  return (seconds * million) / work.requests
}
