import { isFault } from '#mesh/base/mesh-error.ts'
import type { ApplyResult, Transaction } from '#mesh/catalog/types.ts'
import type { Consensus } from '#mesh/node/consensus/consensus.ts'
import { registerObject, registers } from './bootstrap.ts'
import type { RaftMachine } from './machine.ts'
import type { RaftWorld } from './world.ts'
import { RegisterChecker, type RegisterOperation } from './register-checker.ts'

const clients = 4
/** A client abandons a call after this long. */
const timeoutMs = 6000
const maxAttempts = 4
/** The maximum pause between two operations of a client. */
const usualThinkMs = 3000
const burstThinkMs = 200

interface Write {
  readonly operation: RegisterOperation
  readonly transaction: Transaction
  readonly value: string
  result: ApplyResult | null
  attempts: number
}

/** Simulated clients that each run one register read or write at a time, and check the results. */
export class RaftClients {
  readonly #world: RaftWorld
  readonly checker: RegisterChecker
  #written = 0
  #isStopped = false
  #thinkMs = usualThinkMs

  constructor(world: RaftWorld) {
    this.#world = world
    this.checker = new RegisterChecker(world.report)
  }

  start(): void {
    for (let at = 0; at < clients; at++) this.#think()
  }

  stop(): void {
    this.#isStopped = true
  }

  /** Raises the request rate for `ms`. */
  burst(ms: number): void {
    this.#thinkMs = burstThinkMs
    this.#world.clock.after(ms, () => {
      this.#thinkMs = usualThinkMs
    })
  }

  /** Writes and then reads all registers through this machine. Returns false if it is down. */
  async probe(machine: RaftMachine): Promise<boolean> {
    const write = this.#newWrite()
    const result = await machine.consensus?.propose(write.transaction)
    if (result === undefined) return false
    this.#onWriteResult(write, result)
    for (const key of registers) {
      const operation = this.checker.begin(key)
      await machine.consensus?.barrier()
      if (machine.consensus !== null) this.#readLocally(machine.consensus, operation)
    }
    return true
  }

  #think(): void {
    const { clock, random } = this.#world
    clock.after(1 + random.below(this.#thinkMs), () => {
      if (!this.#isStopped) this.#runOperation()
    })
  }

  #runOperation(): void {
    const { random } = this.#world
    const machine = this.#pickMachine()
    if (machine === null) return this.#think()
    if (random.below(100) < 55) this.#read(machine)
    else this.#write(machine, this.#newWrite())
  }

  /** Picks a running machine, with a bias towards those that consider themselves leader. */
  #pickMachine(): RaftMachine | null {
    const { random, machines } = this.#world
    const running = machines.filter(({ consensus }) => consensus !== null)
    if (running.length === 0) return null
    const leading = running.filter(({ consensus }) => consensus?.leader().isSelf === true)
    return this.#world.pick(leading.length > 0 && random.below(2) === 0 ? leading : running)
  }

  #newWrite(): Write {
    const { clock } = this.#world
    const key = this.#world.pick(registers)
    const value = `v${++this.#written}`
    const object = registerObject(key, value)
    const changes = [{ kind: 'update', object, ifVersion: null }] as const
    return {
      operation: this.checker.begin(key),
      transaction: { request: value, atMs: clock.nowMs(), changes },
      value,
      result: null,
      attempts: 0,
    }
  }

  #read(machine: RaftMachine): void {
    const operation = this.checker.begin(this.#world.pick(registers))
    this.#call(machine, {
      call: async () => {
        const { consensus } = machine
        await consensus?.barrier()
        if (consensus !== null) this.#readLocally(consensus, operation)
      },
      next: () => this.#think(),
    })
  }

  #readLocally(consensus: Consensus, operation: RegisterOperation): void {
    const object = consensus.catalog().get('service', operation.key)
    if (object === undefined) {
      return this.#world.report('linearizable reads', 'a register is missing')
    }
    this.#world.trace.record(`read ${operation.key} ${object.version}`)
    this.checker.onRead(operation, object.version, (object.body as { value: string }).value)
  }

  #write(machine: RaftMachine, write: Write): void {
    write.attempts++
    const { random } = this.#world
    this.#call(machine, {
      call: async () => {
        const { consensus } = machine
        if (consensus === null) return
        const result = await consensus.propose(write.transaction)
        this.#onWriteResult(write, result)
        // Simulate a lost response: the client repeats the request, possibly much later.
        if (random.below(8) === 0) this.#repeatLater(write)
      },
      next: () => this.#think(),
      failed: (error) => {
        if (isFault(error, 'raft/no-leader')) this.#think()
        else this.#retry(write)
      },
    })
  }

  #onWriteResult(write: Write, result: ApplyResult): void {
    const { report, trace } = this.#world
    const { operation, value } = write
    trace.record(`wrote ${value} ${result.index}`)
    if (result.kind === 'refused') return report('writes are not refused', result.refusal.code)
    if (write.result === null) this.checker.onWrite(operation, result.index, value)
    else if (write.result.index !== result.index) {
      report('applied once', `${value} at ${write.result.index} and ${result.index}`)
    }
    write.result = result
  }

  #retry(write: Write): void {
    const machine = this.#pickMachine()
    if (this.#isStopped || machine === null || write.attempts >= maxAttempts) this.#think()
    else this.#write(machine, write)
  }

  #repeatLater(write: Write): void {
    const { clock, random } = this.#world
    clock.after(random.below(20_000), () => {
      const machine = this.#pickMachine()
      if (this.#isStopped || machine === null) return
      this.#call(machine, {
        call: async () => {
          const result = await machine.consensus?.propose(write.transaction)
          if (result !== undefined) this.#onWriteResult(write, result)
        },
        next: () => {},
      })
    })
  }

  /** Calls into a process with a timeout, because the process may be paused or crash. */
  #call(
    machine: RaftMachine,
    {
      call,
      next,
      failed = next,
    }: { call: () => Promise<void>; next: () => void; failed?: (error: unknown) => void },
  ): void {
    let isDone = false
    const once = (action: () => void): void => {
      if (isDone) return
      isDone = true
      cancel()
      action()
    }
    const cancel = this.#world.clock.after(timeoutMs, () => once(() => failed(null)))
    machine.whenRunning(() => {
      call().then(
        () => once(next),
        (error: unknown) => once(() => failed(error)),
      )
    })
  }
}
