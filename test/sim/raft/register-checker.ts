import type { ReportViolation } from '../seed-search.ts'

/** A read or write in progress. */
export interface RegisterOperation {
  readonly key: string
  /** The highest version that any operation had observed before this one began. */
  readonly floor: number
}

interface Register {
  floor: number
  readonly values: Map<number, string>
}

/**
 * Checks the linearizability of registers online. A value's version is the log index of its write,
 * which gives the order of writes. The history is linearizable if that order agrees with real time
 * and no version has two values.
 */
export class RegisterChecker {
  readonly #registers = new Map<string, Register>()
  readonly #report: ReportViolation
  reads = 0
  writes = 0

  constructor(report: ReportViolation) {
    this.#report = report
  }

  begin(key: string): RegisterOperation {
    return { key, floor: this.#register(key).floor }
  }

  onWrite(operation: RegisterOperation, version: number, value: string): void {
    this.writes++
    const { key, floor } = operation
    if (version <= floor) {
      this.#report('linearizable writes', `${key}: written as ${version}, known before: ${floor}`)
    }
    this.#observe(key, version, value)
  }

  onRead(operation: RegisterOperation, version: number, value: string): void {
    this.reads++
    const { key, floor } = operation
    if (version < floor) {
      this.#report('linearizable reads', `${key}: read ${version}, known before: ${floor}`)
    }
    this.#observe(key, version, value)
  }

  #observe(key: string, version: number, value: string): void {
    const register = this.#register(key)
    const known = register.values.get(version)
    if (known !== undefined && known !== value) {
      this.#report('one value per version', `${key} at ${version}: ${known}, ${value}`)
    }
    register.values.set(version, value)
    register.floor = Math.max(register.floor, version)
  }

  #register(key: string): Register {
    const register = this.#registers.get(key) ?? { floor: 0, values: new Map() }
    this.#registers.set(key, register)
    return register
  }
}
