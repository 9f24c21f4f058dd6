import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { sleep } from '../daemon.ts'
import { actions, setUp } from './actions.ts'
import { checkGoals, checkInvariants, describeExchange, type SoakViolation } from './checks.ts'
import { SoakClients } from './clients.ts'
import { machineNames, roles, SoakCluster, type MachineName } from './cluster.ts'
import { faults } from './faults.ts'
import { emptyHistory, type HealedState } from './history.ts'
import { followKeptPortAdvice } from './kept-port.ts'
import { observe, withExchanges, withFindings, withRoutes } from './observe.ts'
import { SoakOperator } from './operator.ts'
import type { PlannedAction, PlannedFault, RoundPlan } from './plan.ts'
import { databases } from './stacks.ts'
import { receiveTaskCalls } from './task-reports.ts'

/** How long a goal may be missed for one reason. It covers the longest back-offs on a busy machine. */
const maxStallMs = 240_000
/** How long goals may be missed for changing reasons. */
const maxHealMs = 720_000
const pollMs = 3000

/** Runs rounds on one cluster: actions and faults, then the checks, then a return to the first state. */
export class SoakRounds implements AsyncDisposable {
  readonly cluster = new SoakCluster()
  readonly clients = new SoakClients(emptyHistory())
  /** The operator of the current round. */
  operator: SoakOperator
  readonly #note: (line: string) => void
  /** Missed goals that were reported, for which later rounds do not wait again. */
  readonly #reported = new Set<string>()
  #taskReports: Disposable | null = null
  #state: HealedState | null = null

  /** @param note - Adds a line to the timeline. */
  constructor(note: (line: string) => void) {
    this.#note = note
    this.operator = new SoakOperator(this.cluster, this.clients.history, note)
  }

  async start(heapProbe?: readonly string[]): Promise<void> {
    this.#note(`starting a cluster in ${this.cluster.dir}`)
    await this.cluster.boot(heapProbe)
    this.#taskReports = await receiveTaskCalls((call) => this.operator.history.taskCalls.push(call))
    await setUp(this.operator)
    assert.deepEqual(this.operator.history.stuckCommands, [])
    assert.deepEqual(await this.awaitGoals(), [])
    assert.notEqual(
      this.operator.history.taskCalls.length,
      0,
      'no task has reported its first call',
    )
    assert.deepEqual(checkInvariants(this.operator.history), [])
  }

  async run(plan: RoundPlan): Promise<SoakViolation[]> {
    const faultNames = [
      ...plan.faults.map(({ name }) => name),
      ...plan.actions.flatMap(({ name }) => actions[name]?.ownFault ?? []),
    ]
    const mayLoseVotes =
      faultNames.length > 0 || plan.actions.some(({ name }) => actions[name]?.changesRoles)
    this.begin(faultNames)
    const faultsByNode = Map.groupBy(plan.faults, ({ node }) => node)
    await Promise.all([
      ...plan.actions.map((action) => this.#act(action)),
      ...[...faultsByNode.values()].map((planned) => this.#injectInTurn(planned)),
    ])
    this.#note('all actions and faults have ended')

    // A cluster that has missed a goal stays as it is, for the evidence.
    const missed = await this.awaitGoals()
    if (!needsHelp(missed) && (await this.#reset())) missed.push(...(await this.awaitGoals()))
    if (!needsHelp(missed) && mayLoseVotes) {
      await this.testVotes()
      missed.push(...(await this.awaitGoals()))
    }
    return [...(await this.end()), ...missed]
  }

  /** Starts a new history, and the clients. */
  begin(faultNames: readonly string[] = []): void {
    this.operator = new SoakOperator(this.cluster, emptyHistory(faultNames), this.#note)
    this.clients.start(this.operator.history)
  }

  /** Stops the clients, and checks the history. */
  async end(): Promise<SoakViolation[]> {
    const { history } = this.operator
    await this.clients.stop()
    const unread: SoakViolation[] = []
    for (const service of databases) {
      // A round that needs help is not reset, so a database may still be stopped.
      const isStopped = this.#state?.services.find(({ name }) => name === service)?.isStopped
      if (isStopped || (await this.clients.audit(service))) continue
      unread.push({ check: 'the cluster converges', text: `${service} cannot be read` })
    }
    history.crashes.push(...this.cluster.machines.flatMap((machine) => machine.takeCrashes()))
    return [...checkInvariants(history), ...unread]
  }

  /** Waits until all goals hold at once. Returns those that are still missed after the timeout. */
  async awaitGoals(): Promise<SoakViolation[]> {
    const deadlineMs = Date.now() + maxHealMs
    let missedSinceMs = new Map<string, number>()
    let lastReason = ''
    for (;;) {
      const nowMs = Date.now()
      const isOverdue = (): boolean =>
        nowMs >= deadlineMs || nowMs - Math.min(...missedSinceMs.values()) >= maxStallMs
      const missed = await this.missedGoals(isOverdue()).catch(
        (error: unknown): SoakViolation[] => [
          { check: 'the cluster converges', text: String(error) },
        ],
      )
      missedSinceMs = new Map(
        missed.map(identityOf).map((it) => [it, missedSinceMs.get(it) ?? nowMs]),
      )
      if (missed.length === 0 || isOverdue()) {
        for (const violation of missed) this.#reported.add(identityOf(violation))
        return missed
      }

      const reason = missed
        .slice(0, 3)
        .map(({ text }) => text)
        .join('; ')
      if (reason !== lastReason) this.#note(`waiting: ${reason}`)
      lastReason = reason
      await sleep(this.#state?.exchanges.length ? 3 * pollMs : pollMs)
    }
  }

  /** Freezes each of the three managers in turn. The other two can write only if both vote. */
  async testVotes(attempts = 4): Promise<void> {
    const managers = machineNames.filter((name) => roles[name] === 'manager')
    for (const [at, name] of managers.entries()) {
      const on = managers.at(at - 1) as MachineName
      const write = `node update --label-add voted=${Date.now()} ${on}`
      this.#note(`testing the quorum without ${name}`)
      this.cluster.machine(name).signalDaemon('SIGSTOP')
      let hasWritten = await this.operator.run(write, { on })
      for (let attempt = 1; attempt < attempts && !hasWritten; attempt++) {
        await sleep(pollMs)
        hasWritten = await this.operator.run(write, { on })
      }
      this.cluster.machine(name).signalDaemon('SIGCONT')
      if (!hasWritten) this.operator.history.indispensable.push(name)
    }
  }

  /** Saves the logs, the round's requests, the last state and a debug bundle. */
  async saveEvidence(folder: string): Promise<void> {
    const requests = this.operator.history.exchanges.map(describeExchange)
    this.cluster.saveLogs(folder)
    writeFileSync(join(folder, 'requests.log'), `${requests.join('\n')}\n`)
    writeFileSync(join(folder, 'state.json'), JSON.stringify(this.#state, null, 2))
    await this.operator.run(`doctor --bundle ${join(folder, 'bundle.tar.gz')}`)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.clients.stop()
    this.#taskReports?.[Symbol.dispose]()
    await this.cluster[Symbol.asyncDispose]()
  }

  /** Checks the goals once. Unless `isLast`, the costly requests and `doctor` wait until all else holds. */
  async missedGoals(isLast: boolean): Promise<SoakViolation[]> {
    const missedIn = (state: HealedState): SoakViolation[] =>
      checkGoals(state, this.operator.history).filter((it) => !this.#reported.has(identityOf(it)))
    let state = await observe(this.operator)
    if (isLast || missedIn(state).length === 0) state = await withExchanges(state, this.clients)
    if (isLast || missedIn(state).length === 0) state = await withFindings(state, this.operator)
    if (isLast || missedIn(state).length === 0) state = await withRoutes(state, this.operator)
    this.#state = state
    await followKeptPortAdvice(this.operator, state)
    return missedIn(state)
  }

  async #act({ name, atMs, draw, inverseAfterMs }: PlannedAction): Promise<void> {
    const action = actions[name] ?? assert.fail(name)
    await sleep(atMs)
    this.#note(`action: ${name}`)
    for (const it of action.interrupts?.(draw) ?? []) this.operator.history.interrupted.add(it)
    await action.run(this.operator, draw)

    if (inverseAfterMs === null) return
    await sleep(inverseAfterMs)
    this.#note(`inverse: ${name}`)
    await action.inverse?.(this.operator, draw)
  }

  /** The faults of one machine follow each other. Those of different machines overlap. */
  async #injectInTurn(planned: readonly PlannedFault[]): Promise<void> {
    const startMs = Date.now()
    for (const fault of planned.toSorted((a, b) => a.atMs - b.atMs)) {
      const { name, node, peer, atMs, durationMs } = fault
      const machine = this.cluster.machine(node)
      const other = this.cluster.machine(peer)
      await sleep(Math.max(0, startMs + atMs - Date.now()))
      this.#note(`fault on ${node}: ${name} (${durationMs} ms, peer ${peer})`)
      await faults[name]?.({ machine, peer: other, hold: () => sleep(durationMs) })
      this.#note(`repaired on ${node}: ${name}`)
    }
  }

  /** Takes back what the round has left, so that a round can also run alone. False if there was nothing. */
  async #reset(): Promise<boolean> {
    const { nodes, services, values } = this.#state ?? assert.fail()
    const commands = [
      ...nodes.flatMap(({ name, role, availability }) => {
        const usualRole = roles[name as MachineName]
        if (role === usualRole && availability === 'active') return []
        return `node update --role ${usualRole} --availability active ${name}`
      }),
      ...services.flatMap(({ name, isStopped }) => (isStopped ? `service start -d ${name}` : [])),
      ...(services.some(({ name }) => name.startsWith('preview_')) ? ['stack rm preview'] : []),
      ...('home preview_data' in values ? ['volume rm --force preview_data'] : []),
      ...Object.keys(values)
        .filter((key) => key.startsWith('config '))
        .map((key) => key.replace(' ', ' rm ')),
    ]
    this.operator.history.intents.length = 0
    for (const command of commands) await this.operator.insist(command)
    return commands.length > 0
  }
}

/** A violation without the counts, ages and request ids that change while it lasts. */
const identityOf = ({ text }: SoakViolation): string =>
  text.replaceAll(/\(request [\w-]+|\b\d+/g, '')

/** Whether the cluster is unfit for a further round. */
export const needsHelp = (violations: readonly SoakViolation[]): boolean =>
  violations.some(
    ({ check }) =>
      check === 'the cluster converges' ||
      check === 'every accepted operation has ended' ||
      check === 'every manager votes' ||
      check === 'no command stays refused',
  )
