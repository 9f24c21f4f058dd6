// Runs in the relay for stand-alone containers. They work without a cluster, so they must not lose
// the engine because meshd is stopped or removed.
import { once } from 'node:events'
import { lstatSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { dirname, join } from 'node:path'
import { chooseSocket, linkNames } from './standalone-links.ts'

/** How often the daemon is looked for while a client is connected to the engine. */
const probePeriodMs = 1000

/** Connects clients to the engine while the daemon is away. */
export class EngineFallback {
  readonly #enginePath: string
  readonly #daemonPath: string
  readonly #connections = new Set<Socket>()
  #probe: NodeJS.Timeout | undefined
  #isActive = false

  constructor(enginePath: string, daemonPath: string) {
    this.#enginePath = enginePath
    this.#daemonPath = daemonPath
  }

  /**
   * Creates the fallback for a relay. It also makes SIGTERM, as at a shutdown, leave the engine's
   * socket to the containers that start later.
   *
   * @returns Null in the relay for tasks, whose folder has no link to the engine.
   */
  static install(listenPath: string, daemonPath: string): EngineFallback | null {
    const folder = dirname(listenPath)
    const enginePath = join(folder, linkNames.fallback)
    if (lstatSync(enginePath, { throwIfNoEntry: false }) === undefined) return null
    process.once('SIGTERM', () => {
      chooseSocket(folder, 'fallback')
      process.exit(0)
    })
    return new EngineFallback(enginePath, daemonPath)
  }

  /** Whether a client has waited for the daemon in vain, so that further ones need not wait. */
  get isActive(): boolean {
    return this.#isActive
  }

  /**
   * Opens a connection to the engine in place of the daemon. Resolves with null if the engine does
   * not listen either.
   */
  async connect(): Promise<Socket | null> {
    this.#isActive = true
    const engine = connect({ path: this.#enginePath, allowHalfOpen: true })
    this.#connections.add(engine)
    this.#probe ??= setInterval(() => this.#lookForDaemon(), probePeriodMs)
    engine.once('close', () => {
      this.#connections.delete(engine)
      if (this.#connections.size > 0) return
      clearInterval(this.#probe)
      this.#probe = undefined
    })
    return once(engine, 'connect').then(
      () => engine,
      () => null,
    )
  }

  /**
   * Closes all connections to the engine, because the daemon is back. A client that kept its
   * connection would never see the cluster.
   */
  end(): void {
    this.#isActive = false
    for (const engine of this.#connections) engine.destroy(new Error('the daemon is back'))
  }

  #lookForDaemon(): void {
    const daemon = connect(this.#daemonPath).on('error', () => {})
    daemon.once('connect', () => {
      daemon.destroy()
      this.end()
    })
  }
}
