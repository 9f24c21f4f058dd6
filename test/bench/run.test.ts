import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { parseArguments } from '#bench/arguments.ts'
import { explainMissing, type BenchName, type Requirement } from '#bench/requirements.ts'
import { failuresOf, type Result } from '#bench/result.ts'
import {
  resultsOfProcess,
  runBenchmarks,
  type BenchOutcome,
  type BenchRun,
} from '#bench/run-benchmarks.ts'

/** Explains a command line on a machine that lacks `absent`. */
function explain(line: string, ...absent: Requirement[]): string[] {
  const { names, ...options } = parseArguments(line.split(' '), line.split(' '))
  return explainMissing(names as BenchName[], options, (need) => !absent.includes(need))
}

test('names every missing program and privilege of all chosen benchmarks at once', () => {
  assert.deepEqual(explain('detour failover edge', 'root', 'tcpdump', 'wrk', 'h2load', 'rsync'), [
    'detour needs root, tcpdump, wrk',
    'edge needs h2load',
    'try: npm run bench -- --install, or apt-get install tcpdump wrk nghttp2-client',
    'try: run the benchmarks as root',
  ])
  assert.deepEqual(explain('ingress', 'h2load', 'root'), [])
})

test('a peer or an engine is required only if the run uses it', () => {
  assert.equal(
    explain('ingress --peers haproxy,caddy', 'caddy', 'io_uring')[0],
    'ingress needs io_uring, caddy',
  )
  assert.deepEqual(explain('ingress --engines epoll', 'caddy', 'io_uring'), [])
  assert.equal(explain('edge', 'haproxy', 'micromamba')[0], 'edge needs haproxy, micromamba')
})

test('refuses peers that leave a row nothing to compare with', () => {
  assert.deepEqual(explain('ingress --peers nginx'), ['ingress needs haproxy in --peers'])
  assert.deepEqual(explain('edge --peers haproxy --rows https,access-log,routes'), [
    'edge needs traefik in --peers, or --rows without access-log',
  ])
})

test('the sites benchmark needs its peer, and has at least 20 sites in whole stacks', () => {
  const [missing] = explain('sites --sites 24', 'the git history', 'micromamba')
  assert.equal(missing, 'sites needs micromamba')
  assert.throws(() => explain('sites --sites 18'), />=20/)
  assert.throws(() => explain('sites --sites 25'), /multiple of 2/)
})

const row = (value: number): Result => ({ name: 'row', value, unit: 'x', target: { atMost: 1 } })
const returning =
  (...results: Result[]): BenchRun =>
  () =>
    Promise.resolve(results)
const run = (benchmarks: Record<string, BenchRun>, missing: string[], lines: string[] = []) =>
  runBenchmarks(new Map(Object.entries(benchmarks)), missing, (line) => lines.push(line))

test('runs nothing and exits with 2 if something is missing', async () => {
  const lines: string[] = []
  assert.equal(await run({ a: () => assert.fail() }, ['a needs wrk'], lines), 2)
  assert.deepEqual(lines, ['no benchmark was run:\n  a needs wrk'])
})

test('exits with 0 only if every benchmark has results that meet their targets', async () => {
  assert.equal(await run({ a: returning(row(1)) }, []), 0)
  assert.equal(await run({ a: returning(row(1), row(1.1)) }, []), 1)
  assert.equal(await run({ a: returning(row(Number.NaN)) }, []), 1)
  assert.equal(await run({ a: returning(row(1)), b: returning() }, []), 2)
})

test('prints a row before the next row is measured', async () => {
  const lines: string[] = []
  async function* measure(): AsyncIterable<Result> {
    yield await Promise.resolve(row(0.5))
    lines.push('measuring')
    yield row(0.25)
  }
  await run({ a: measure }, [], lines)
  assert.match(lines.join('\n'), /^a .*\n {2}row: 0.50 .*\nmeasuring\n {2}row: 0.25 /)
})

test('a benchmark that crashes keeps its rows, is named, and does not stop the next', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-bench-'))
  const script = join(dir.path, 'crash.cjs')
  writeFileSync(
    script,
    `process.send({ name: 'row', value: NaN, unit: 'x' }, () => process.kill(process.pid, 'SIGKILL'))`,
  )
  const benchmarks = new Map([
    ['a', () => resultsOfProcess(script, [])],
    ['b', returning(row(1))],
  ])
  const lines: string[] = []
  const outcomes = new Map<string, BenchOutcome>()

  const code = await runBenchmarks(
    benchmarks,
    [],
    (line) => lines.push(line),
    (name, outcome) => outcomes.set(name, outcome),
  )
  assert.deepEqual(Object.fromEntries(outcomes), {
    a: { results: [{ name: 'row', value: Number.NaN, unit: 'x' }], isWhole: false },
    b: { results: [row(1)], isWhole: true },
  })
  assert.deepEqual([code, lines.at(-1)], [2, 'not measured:\n  a'])
})

test("counts the failed requests of meshd's proxies, and names those of a peer", () => {
  const { value, spread } = failuresOf([
    ['meshd epoll', 2],
    ['meshd io_uring', 0],
    ['HAProxy', 5],
  ])
  assert.deepEqual([value, spread], [2, 'meshd epoll 2, HAProxy 5'])
})
