// The targets of the autoscaler, on a queue whose tasks start in 2 s and serve 4 requests a second.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { Autoscaler, type ScaleRound } from '#manager/traffic/autoscaler.ts'
import { noLoad } from '#model/traffic/figures.ts'
import { Chance } from './releases.ts'

const requestsPerTask = 4
const startSeconds = 2
const lateSeconds = 2

interface ScaleOptions {
  readonly targets?: ScaleRound['targets']
  readonly replicas?: number
  /** The seconds in which no task finishes a request. */
  readonly isStalled?: (second: number) => boolean
}

/** @param arrivals - The requests of each second. */
function simulate(arrivals: readonly number[], options: ScaleOptions = {}) {
  const { targets = { requests: 2.8 }, isStalled = () => false } = options
  const autoscaler = new Autoscaler()
  /** The second from which each task serves, and in which each waiting request arrived. */
  let tasks = Array.from({ length: options.replicas ?? 1 }, () => 0)
  const queue: number[] = []
  let late = 0
  let changes = 0
  let peak = 0
  let load = { ...noLoad('') }
  for (const [second, count] of arrivals.entries()) {
    queue.push(...Array.from({ length: count }, () => second))
    const ready = isStalled(second) ? 0 : tasks.filter((from) => from <= second).length
    const served = queue.splice(0, ready * requestsPerTask)
    late += served.filter((at) => second - at >= lateSeconds).length
    load.requests += count
    load.finished += served.length
    for (const at of served) load.busyMs += 1000 * (second - at + 1 / requestsPerTask)
    load.inFlight = queue.length + served.length / requestsPerTask
    if (second % 2 === 0) continue
    const limits = { min: 1, max: 100, mayGrow: true, mayShrink: true }
    const figures = {
      elapsedMs: 2000,
      loads: new Map([['n1', load]]),
      overlayConnections: 0,
      cpus: null,
    }
    const result = autoscaler.scale({ ...figures, ...limits, targets, replicas: tasks.length })
    load = { ...noLoad('') }
    if (result === null) continue
    changes += 1
    peak = Math.max(peak, result.replicas)
    tasks = Array.from(
      { length: result.replicas },
      (_, at) => tasks[at] ?? second + 1 + startSeconds,
    )
  }
  const total = arrivals.reduce((sum, count) => sum + count)
  return { lateShare: late / total, changesPerHour: (3600 * changes) / arrivals.length, peak }
}

function poisson(seconds: number, seed: number, rateAt: (second: number) => number): number[] {
  const chance = new Chance(seed)
  return Array.from({ length: seconds }, (_, second) => chance.poisson(rateAt(second)))
}

test('a steady load causes at most 5 changes an hour', (t) => {
  const rates = [7, 20, 28, 50, 100].map((rate, seed) => {
    const replicas = Math.ceil(rate / 2.8)
    return simulate(
      poisson(3600, seed, () => rate),
      { replicas },
    ).changesPerHour
  })
  t.diagnostic(rates.join())
  assert.ok(Math.max(...rates) <= 5, rates.join())
})

test('a real trace has at most 10 % late requests and 40 changes an hour', (t) => {
  const text = readFileSync(new URL('azure-llm-code-2023.txt', import.meta.url), 'utf8')
  const result = simulate(text.replaceAll(/^#.*/gm, '').trim().split(/\s+/).map(Number))
  t.diagnostic(JSON.stringify(result))
  assert.ok(result.lateShare <= 0.1 && result.changesPerHour <= 40, JSON.stringify(result))
})

test('a tenfold step leaves at most 10 % of the requests late', (t) => {
  const result = simulate(
    poisson(600, 1, (second) => (second < 300 ? 4 : 40)),
    { replicas: 2 },
  )
  t.diagnostic(JSON.stringify(result))
  assert.ok(result.lateShare <= 0.1, JSON.stringify(result))
})

const isInStall = (second: number): boolean => second >= 300 && second < 310

test('a stall of the database does not take a target of concurrency to the maximum', (t) => {
  const options = { targets: { concurrency: 0.7 }, replicas: 3, isStalled: isInStall }
  const result = simulate(
    poisson(600, 1, () => 8),
    options,
  )
  t.diagnostic(JSON.stringify(result))
  assert.ok(result.peak <= 8, JSON.stringify(result))
})
