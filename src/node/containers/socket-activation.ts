/**
 * Keeps meshd from starting an engine that the operator has stopped.
 *
 * systemd goes on listening on `docker.socket` after `systemctl stop docker`, and any connection
 * starts the engine again, even one that was made and closed during its shutdown. So every
 * connection to the engine is preceded by `requireEngineNotStopped`.
 */
import { existsSync, readlinkSync, statSync } from 'node:fs'
import { readdir, readFile, readlink, realpath } from 'node:fs/promises'
import { orNull } from '#mesh/base/mesh-error.ts'
import { namedRemedy } from '#model/remedies.ts'
import { RemediableError } from '#model/node-errors.ts'
import { runProgram } from '#platform/runtime/run-program.ts'

/** The engine's unit is stopped or stopping. */
export class EngineStoppedError extends RemediableError {
  constructor(unit: string) {
    const reason = `the unit ${unit} is stopped, and meshd does not start it`
    super(reason, namedRemedy('startEngine', unit))
  }
}

const systemctlTimeoutMs = 3000
/**
 * How many of the engine's file descriptors are searched for its listener. The engine inherits the
 * listener, so it is among the first.
 */
const maxDescriptors = 64
/**
 * The value that marks a listening socket in the column `Flags` of /proc/net/unix
 * (`__SO_ACCEPTCON`).
 */
const listeningFlags = '00010000'

/**
 * Whether connections to the engine are checked at all. That needs systemd and root, because only
 * root may read the engine's descriptors.
 */
const isGuarded = process.getuid?.() === 0 && existsSync('/run/systemd/system')
const guards = new Map<string, ActivationGuard>()

/**
 * Resolves if a connection to `socketPath` would not start a stopped engine, or if that is unknown.
 * While the engine runs, it costs one system call.
 *
 * @throws EngineStoppedError
 */
export async function requireEngineNotStopped(socketPath: string): Promise<void> {
  if (!isGuarded) return
  const guard = guards.getOrInsertComputed(socketPath, () => new ActivationGuard(socketPath))
  if (!guard.isAccepting()) await guard.querySystemd()
}

/**
 * Whether a unit has run and was stopped, or is stopping. One that has not run since the boot is
 * meant to start on demand. A stop that exceeds its timeout leaves the unit as failed.
 *
 * @param properties - The output of `systemctl show`.
 */
export function isUnitStopped(properties: string): boolean {
  const state = /^ActiveState=(\w+)$/m.exec(properties)?.[1]
  const hasRun = /^InactiveEnterTimestampMonotonic=[1-9]/m.test(properties)
  return state === 'deactivating' || state === 'failed' || (state === 'inactive' && hasRun)
}

/** The service that a socket starts, and the path at which systemd has bound the socket. */
interface Activation {
  readonly unit: string
  readonly path: string
}

class ActivationGuard {
  readonly #socketPath: string
  /**
   * The cached lookup of the unit that the socket starts. It is valid as long as the socket's file
   * is the same. `activation` is null if systemd lacks the socket.
   */
  #known: { readonly file: string; readonly activation: Activation | null } | null = null
  /** The engine's copy of the listening socket, as a link in /proc and its target. */
  #listener: { readonly link: string; readonly target: string } | null = null
  #pendingQuery: Promise<void> | null = null

  constructor(socketPath: string) {
    this.#socketPath = socketPath
  }

  /**
   * Whether the engine still holds its copy of the listening socket. It closes that copy as the
   * first step of a shutdown.
   */
  isAccepting(): boolean {
    const listener = this.#listener
    return listener !== null && orNull(() => readlinkSync(listener.link)) === listener.target
  }

  /**
   * Asks systemd about the engine's unit, and throws `EngineStoppedError` if it is stopped. Callers
   * at the same time share one answer.
   */
  querySystemd(): Promise<void> {
    this.#pendingQuery ??= this.#query().finally(() => (this.#pendingQuery = null))
    return this.#pendingQuery
  }

  async #query(): Promise<void> {
    const activation = await this.#findActivation().catch(() => null)
    if (activation === null) return
    const names = 'ActiveState,InactiveEnterTimestampMonotonic,MainPID'
    const properties = await systemctl('show', '--property', names, activation.unit).catch(() => '')
    if (isUnitStopped(properties)) throw new EngineStoppedError(activation.unit)
    const pid = /^MainPID=(\d+)$/m.exec(properties)?.[1] ?? '0'
    this.#listener = await findListener(pid, activation.path).catch(() => null)
  }

  async #findActivation(): Promise<Activation | null> {
    const { ino, ctimeMs } = statSync(this.#socketPath)
    const file = `${ino} ${ctimeMs}`
    if (this.#known?.file === file) return this.#known.activation
    const wanted = await realpath(this.#socketPath)
    // The columns are the address, the socket unit and the unit that it starts.
    const listing = await systemctl('list-sockets', '--no-legend', '--full')
    this.#known = { file, activation: null }
    for (const [, path = '', unit = ''] of listing.matchAll(/^(\/\S+) +\S+ +(\S+\.service)\b/gm)) {
      if ((await realpath(path).catch(() => null)) !== wanted) continue
      this.#known = { file, activation: { unit, path } }
    }
    return this.#known.activation
  }
}

async function findListener(
  pid: string,
  path: string,
): Promise<{ link: string; target: string } | null> {
  const inode = (await readFile('/proc/net/unix', 'utf8'))
    .split('\n')
    .map((line) => line.split(/ +/))
    .find((columns) => columns[3] === listeningFlags && columns[7] === path)?.[6]
  const target = `socket:[${inode}]`
  const descriptors = (await readdir(`/proc/${pid}/fd`)).map(Number).sort((a, b) => a - b)
  for (const descriptor of descriptors.slice(0, maxDescriptors)) {
    const link = `/proc/${pid}/fd/${descriptor}`
    if ((await readlink(link).catch(() => null)) === target) return { link, target }
  }
  return null
}

async function systemctl(...args: string[]): Promise<string> {
  // It inherits no NOTIFY_SOCKET, to which it would report its exit as if it were meshd.
  const exit = await runProgram('systemctl', args, { isBrief: true, timeoutMs: systemctlTimeoutMs })
  if (exit.code !== 0) throw new Error(`systemctl ${exit.ending}`)
  return String(exit.output)
}
