// Random, overlapping actions and faults on a real cluster. `docs/dev/soak.md` describes the test, and
// `npm run soak` sets its variables. In the long tier, it runs one round.
import assert from 'node:assert/strict'
import { appendFileSync, mkdirSync, mkdtempSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { timeOf } from '#test/support/soak/checks.ts'
import { soakUnavailable } from '#test/support/soak/cluster.ts'
import { compareUsage } from '#test/support/soak/growth.ts'
import { planRound } from '#test/support/soak/plan.ts'
import { needsHelp, SoakRounds } from '#test/support/soak/rounds.ts'
import { UsageMeter } from '../memory/node-usage.ts'
import { UsageLog } from './usage-log.ts'

const { env } = process
const seed = env['MESH_SEED'] ?? '1'
const durationMs = 60_000 * Number(env['MESH_SOAK_MINUTES'] ?? 0)
const onlyRound = env['MESH_SOAK_ROUND']
const measuresMemory = env['MESH_SOAK_MEMORY'] === 'true'
const maxReasons = 5

/** One run, with its timeline, counts and failures. It goes on after a failed round. */
class SoakRun {
  readonly output = env['MESH_SOAK_OUTPUT'] ?? mkdtempSync(join(tmpdir(), 'meshd-soak-'))
  readonly failures: string[] = []
  readonly counts: Record<string, number> = {}
  #rounds = 0
  /** The time in rounds, without the starts of clusters. */
  #elapsedMs = 0

  get isOver(): boolean {
    return this.#rounds > 0 && this.#elapsedMs >= durationMs
  }

  note(line: string): void {
    const text = `${timeOf(Date.now())} ${line.replaceAll('\n', ' | ')}\n`
    appendFileSync(join(this.output, 'timeline.log'), text)
  }

  /** Runs rounds on a new cluster, until the time is over or the cluster needs help. */
  async runCluster(): Promise<void> {
    await using rounds = new SoakRounds((line) => this.note(line))
    try {
      if (measuresMemory) return await this.#measureMemory(rounds)
      await rounds.start()
      let isFit = true
      while (isFit && !this.isOver) isFit = await this.#runRound(rounds)
    } finally {
      rounds.cluster.saveLogs(join(this.output, 'end'))
    }
  }

  async #measureMemory(rounds: SoakRounds): Promise<void> {
    const meter = new UsageMeter(join(rounds.cluster.dir, 'probe'))
    await rounds.start(meter.prefix)

    // A worker loads the code of a manager once, at its first promotion.
    for (const verb of ['promote', 'demote']) {
      await rounds.operator.insist(`node ${verb} n4`)
      assert.deepEqual(await rounds.awaitGoals(), [])
    }

    const daemons = rounds.cluster.machines.map(({ daemon }) => daemon)
    using usage = new UsageLog(meter, daemons, join(this.output, 'usage.jsonl'))
    while (!this.isOver) await this.#runRound(rounds)

    for (const { line, isLevel } of compareUsage(usage.samples)) {
      if (isLevel) this.note(line)
      else this.#fail(`memory stays level: ${line}`)
    }
    this.#saveSummary()
  }

  /** Returns whether the cluster is fit for a further round. */
  async #runRound(rounds: SoakRounds): Promise<boolean> {
    const startMs = Date.now()
    const ordinal = ++this.#rounds
    const round = Number(onlyRound ?? ordinal)
    const plan = planRound(seed, round, !measuresMemory)
    this.note(`round ${round} of seed ${seed}`)
    const violations = await rounds.run(plan)
    this.#elapsedMs += Date.now() - startMs

    const { exchanges, writes, commands, keptPortRestarts } = rounds.operator.history
    for (const { name } of [...plan.actions, ...plan.faults]) this.#count(name, 1)
    for (const { name, code } of commands) this.#count(`exit ${code} of ${name}`, 1)
    this.#count('actions', plan.actions.length)
    this.#count('inverses', plan.actions.filter((it) => it.inverseAfterMs !== null).length)
    this.#count('faults', plan.faults.length)
    this.#count('requests', exchanges.length)
    this.#count('confirmed writes', writes.length)
    this.#count('engine restarts for a kept port', keptPortRestarts.length)

    for (const [check, found] of Map.groupBy(violations, (it) => it.check)) {
      const reasons = found.slice(0, maxReasons).map(({ text }) => text)
      this.#fail(`round ${round}: ${check} (${found.length}): ${reasons.join('; ')}`)
    }
    if (violations.length > 0) await rounds.saveEvidence(join(this.output, `round-${ordinal}`))
    this.#saveSummary()
    return !needsHelp(violations)
  }

  #count(name: string, count: number): void {
    this.counts[name] = (this.counts[name] ?? 0) + count
  }

  #fail(failure: string): void {
    this.failures.push(failure)
    this.note(`FAILED ${failure}`)
  }

  #saveSummary(): void {
    const { counts, failures } = this
    const minutes = Math.floor(this.#elapsedMs / 60_000)
    const summary = { seed, minutes, rounds: this.#rounds, counts, failures }
    writeFileSync(join(this.output, 'summary.json'), JSON.stringify(summary, null, 2))
  }
}

const skip = soakUnavailable() ?? false

test('after any mix of actions and faults, the cluster converges', { skip }, async (t) => {
  const run = new SoakRun()
  mkdirSync(run.output, { recursive: true })
  t.diagnostic(`the timeline and the logs are in ${run.output}`)
  while (!run.isOver) await run.runCluster()

  t.diagnostic(JSON.stringify(run.counts))
  const mode = measuresMemory ? ' --memory' : ''
  const hint = `to repeat a round: npm run soak -- --seed ${seed}${mode} --round N`
  assert.ok(run.failures.length === 0, [...run.failures, hint].join('\n'))
})
