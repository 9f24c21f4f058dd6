import type { Random } from '#mesh/base/random.ts'
import { sleep } from '../daemon.ts'
import type { Operation, RegisterValue } from './linearizability.ts'
import type { RegisterState, RegisterClient, WriteOutcome } from './register-client.ts'

const operationsPerKey = 150
const keysInUse = 8
/** Avoids a busy loop, because the socket of a stopped daemon refuses at once. */
const retryDelayMs = 20

/** The daemons and the number of concurrent clients. */
export interface WorkloadOptions {
  /** One per daemon. Every client uses all of them. */
  readonly daemons: readonly RegisterClient[]
  readonly clients: number
  readonly random: Random
}

/** When a workload ends. See `RegisterWorkload.run`. */
export interface WorkloadSize {
  readonly operations: number
  readonly minMs: number
  readonly limitMs: number
}

/**
 * Runs concurrent clients that read and swap registers through random daemons, and records the
 * history. The set of keys in use moves on over time, so that each key's history stays short.
 */
export class RegisterWorkload {
  readonly #options: WorkloadOptions
  readonly #history: Operation[] = []
  readonly #ids = new Map<string, string>()
  /** Each value is written once, so it must always be read with the same version. */
  readonly #versions = new Map<string, number>()
  #values = 0
  #unknown = 0

  constructor(options: WorkloadOptions) {
    this.#options = options
  }

  /** The recorded operations, without those that certainly had no effect. */
  get history(): readonly Operation[] {
    return this.#history
  }

  get unknownCount(): number {
    return this.#unknown
  }

  /** Runs until it has `operations` operations and `minMs` has passed, or until `limitMs`. */
  async run({ operations, minMs, limitMs }: WorkloadSize): Promise<void> {
    const startedMs = performance.now()
    const isDone = (): boolean => {
      const tookMs = performance.now() - startedMs
      return tookMs >= limitMs || (tookMs >= minMs && this.#history.length >= operations)
    }
    const clients = Array.from({ length: this.#options.clients }, () => this.#client(isDone))
    await Promise.all(clients)
  }

  async #client(isDone: () => boolean): Promise<void> {
    while (!isDone()) {
      const key = this.#pickKey()
      const seen = await this.#read(key)
      if (seen === 'unavailable') await sleep(retryDelayMs)
      else if (seen === 'absent') await this.#create(key)
      // Another client may write between the read and the swap, which then fails.
      else if (this.#options.random.below(3) > 0) await this.#swap(key, seen)
    }
  }

  #pickKey(): string {
    const first = Math.floor(this.#history.length / operationsPerKey)
    return `register-${first + this.#options.random.below(keysInUse)}`
  }

  #pickDaemon(): RegisterClient {
    const { daemons, random } = this.#options
    return daemons[random.below(daemons.length)] as RegisterClient
  }

  async #read(key: string): Promise<RegisterState | 'absent' | 'unavailable'> {
    const calledAt = performance.now()
    const outcome = await this.#pickDaemon().read(this.#ids.get(key) ?? key)
    if (outcome.kind === 'unavailable') return 'unavailable'
    const value = outcome.kind === 'found' ? outcome.state.value : null
    const returnedAt = performance.now()
    this.#history.push({ key, calledAt, returnedAt, action: { kind: 'read', value } })
    if (outcome.kind === 'absent') return 'absent'
    this.#ids.set(key, outcome.state.id)
    this.#compareVersion(outcome.state)
    return outcome.state
  }

  #compareVersion({ value, version }: RegisterState): void {
    const known = this.#versions.get(value) ?? version
    this.#versions.set(value, known)
    if (known === version) return
    throw new Error(`value ${value} was read at version ${known} and at version ${version}`)
  }

  async #create(key: string): Promise<void> {
    await this.#write(key, null, (value) => this.#pickDaemon().create(key, value))
  }

  async #swap(key: string, state: RegisterState): Promise<void> {
    await this.#write(key, state.value, (value) => this.#pickDaemon().swap(key, state, value))
  }

  async #write(
    key: string,
    expected: RegisterValue,
    call: (value: string) => Promise<WriteOutcome>,
  ): Promise<void> {
    const value = `v${++this.#values}`
    const calledAt = performance.now()
    const outcome = await call(value)
    const action = { kind: 'compare-and-set', expected, value } as const
    if (outcome.kind === 'unavailable') return sleep(retryDelayMs)
    if (outcome.kind === 'unknown') {
      this.#unknown++
      this.#history.push({
        key,
        calledAt,
        returnedAt: Infinity,
        action: { ...action, isSwapped: null },
      })
      return
    }
    const isSwapped = outcome.kind === 'written'
    const returnedAt = performance.now()
    this.#history.push({ key, calledAt, returnedAt, action: { ...action, isSwapped } })
  }
}
