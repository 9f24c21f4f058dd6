import { spawnSync } from 'node:child_process'
import type { Random } from '#mesh/base/random.ts'
import { sleep, type Daemon } from '../daemon.ts'
import { waitFor } from '../eventually.ts'

/** SIGKILL, SIGSTOP, or killing the daemon's TCP connections. */
export type FaultKind = 'kill' | 'pause' | 'cut'

const meshPort = 7946
const cutPeriodMs = 50
const upWithinMs = 30_000

/** The daemons to disrupt, and how. */
export interface NemesisOptions {
  readonly daemons: readonly Daemon[]
  readonly isActive: (daemon: Daemon) => Promise<boolean>
  readonly kinds: readonly FaultKind[]
  readonly random: Random
}

/** Injects one fault after another, usually into a minority of daemons and sometimes a majority. */
export class Nemesis {
  readonly #options: NemesisOptions
  readonly #counts: Record<FaultKind, number> = { kill: 0, pause: 0, cut: 0 }
  #isStopping = false

  constructor(options: NemesisOptions) {
    this.#options = options
  }

  /** How often each kind of fault was injected. */
  get counts(): Readonly<Record<FaultKind, number>> {
    return this.#counts
  }

  /** Runs until `stop`. All daemons are up again when it resolves. */
  async run(): Promise<void> {
    const { random, kinds } = this.#options
    for (let round = 0; !this.#isStopping; round++) {
      // Cycle through the kinds, so that each is used equally often.
      const kind = kinds[round % kinds.length] as FaultKind
      const victims = this.#pickVictims()
      await Promise.all(victims.map((daemon) => this.#inject(kind, daemon)))
      await sleep(300 + random.below(1200))
    }
  }

  stop(): void {
    this.#isStopping = true
  }

  #pickVictims(): Daemon[] {
    const { daemons, random } = this.#options
    const first = random.below(daemons.length)
    const count = random.below(6) === 0 ? 2 : 1
    return Array.from(
      { length: count },
      (_, at) => daemons[(first + at) % daemons.length] as Daemon,
    )
  }

  #inject(kind: FaultKind, daemon: Daemon): Promise<void> {
    this.#counts[kind]++
    switch (kind) {
      case 'kill':
        return this.#kill(daemon)
      case 'pause':
        return this.#pause(daemon)
      case 'cut':
        return this.#cut(daemon)
    }
  }

  async #kill(daemon: Daemon): Promise<void> {
    await daemon.killNode()
    await sleep(this.#options.random.below(1500))
    daemon.start()
    await waitFor(
      `${daemon.options.name} is up again`,
      () => {
        if (!daemon.isRunning) throw new Error('it ended')
        return this.#options.isActive(daemon)
      },
      upWithinMs,
    ).catch((cause: unknown) => {
      throw new Error(`a manager did not return:\n${daemon.log().slice(-4000)}`, { cause })
    })
  }

  /** The pause can outlast an election, so that a stale leader resumes. */
  async #pause(daemon: Daemon): Promise<void> {
    process.kill(daemon.pid, 'SIGSTOP')
    await sleep(200 + this.#options.random.below(2500))
    process.kill(daemon.pid, 'SIGCONT')
  }

  /** Repeatedly kills all mesh connections to the daemon, for a random time. */
  async #cut(daemon: Daemon): Promise<void> {
    const untilMs = performance.now() + this.#options.random.below(1500)
    do {
      cutConnections(daemon.address)
      await sleep(cutPeriodMs)
    } while (performance.now() < untilMs)
  }
}

const cutFilter = (address: string): string[] => ['dst', address, 'dport', '=', `:${meshPort}`]

function cutConnections(address: string): void {
  spawnSync('ss', ['--kill', '--no-header', '--tcp', ...cutFilter(address)], { stdio: 'ignore' })
}

/** Returns why connections cannot be killed on this machine, or null if they can. */
export function cutSkipReason(): string | null {
  if (process.getuid?.() !== 0) return 'only root can cut connections of other processes'
  const { error } = spawnSync('ss', ['--version'], { stdio: 'ignore' })
  return error === undefined ? null : 'there is no ss on the PATH'
}
