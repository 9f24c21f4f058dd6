import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { existsSync, globSync, mkdirSync, readFileSync, renameSync, rmSync } from 'node:fs'
import { symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { orNull } from '#mesh/base/mesh-error.ts'
import { Daemon, runProgram, sleep } from '../daemon.ts'
import { LanEngine } from '../docker/lan-engine.ts'
import { outputOf } from '../meshctl.ts'
import type { Lan, LanHost } from '../namespaces.ts'
import { LoopDisk } from '../volumes/loop-disk.ts'
import { subnet } from './stacks.ts'

export const [libfaketime] = globSync('/usr/lib/*/faketime/libfaketimeMT.so.1')

/** Where each machine sees a folder of its disk, so that a bind mount has the same path in every run. */
export const foldersDir = '/var/opt'

const run = (...command: string[]): Promise<string> =>
  outputOf(runProgram('env', command), command.join(' '))

/** A machine with an engine and a meshd. As systemd does, it restarts a daemon that has died. */
export class SoakMachine implements AsyncDisposable {
  readonly name: string
  readonly number: number
  readonly dir: string
  readonly lan: Lan
  readonly engine: LanEngine
  readonly daemon: Daemon
  /** Holds the volumes, `foldersDir`, the daemon's data and the backups. */
  readonly disk: LoopDisk
  readonly #environment: readonly string[]
  /** The daemon's prefix, which changes with each boot. */
  readonly #prefix: string[] = []
  readonly #crashes: string[] = []
  /** The processes at which a fault was aimed. */
  readonly #targets = new Set<number>()
  #checkedLogLength = 0
  #isDaemonWanted = false

  /** @param heapProbe - The prefix of a `UsageMeter`. With it, the clock cannot jump. */
  constructor(lan: Lan, number: number, parent: string, heapProbe?: readonly string[]) {
    const name = `n${number}`
    const dir = join(parent, name)
    this.name = name
    this.number = number
    this.dir = dir
    this.lan = lan

    this.disk = new LoopDisk(join(dir, 'disk'), 1024)
    for (const folder of ['data', 'data-backups', 'volumes', 'folders']) {
      mkdirSync(join(this.disk.path, folder), { mode: 0o700 })
      symlinkSync(join(this.disk.path, folder), join(dir, folder))
    }
    for (const folder of ['engine/data/volumes', 'secrets', 'tmp']) {
      mkdirSync(join(dir, folder), { recursive: true })
    }

    this.setClock(0)
    this.#environment = heapProbe ?? [
      `LD_PRELOAD=${libfaketime}`,
      `FAKETIME_TIMESTAMP_FILE=${join(dir, 'clock')}`,
      ...['FAKETIME_CACHE_DURATION=1', 'FAKETIME_DONT_FAKE_MONOTONIC=1'],
      ...['FAKETIME_DISABLE_SHM=1', 'FAKETIME_FORCE_MONOTONIC_FIX=0', 'NO_FAKE_STAT=1'],
    ]

    const flags = ['--ip-forward=true', `--live-restore=${number % 2 === 1}`]
    const host = lan.hosts[number - 1] as LanHost
    this.engine = new LanEngine({
      name,
      host,
      dir: join(dir, 'engine'),
      flags,
      hasOwnSession: true,
    })
    this.daemon = new Daemon({
      name,
      dir,
      address: `${subnet}.${number}`,
      runtime: 'docker',
      dockerSocket: this.engine.socket,
      prefix: this.#prefix,
      flags: [
        ...['--standby', '--log-format=json', `--secrets-dir=${join(dir, 'secrets')}`],
        ...['--listen-addr', '0.0.0.0', `--advertise-addr=${subnet}.${number}`],
        ...(heapProbe ? ['--ingress-user', 'root'] : []),
      ],
    })
  }

  /** Runs a command on the machine, which must succeed. */
  run(...command: string[]): Promise<string> {
    return run(...this.engine.prefix, ...command)
  }

  async boot(): Promise<void> {
    const { dir, engine } = this
    await engine.createNamespaces()
    writeFileSync(join(dir, 'boot-id'), `${randomUUID()}\n`)
    await this.run('mount', '--bind', join(dir, 'boot-id'), '/proc/sys/kernel/random/boot_id')
    await this.run('mount', '-t', 'tmpfs', 'tmpfs', join(dir, 'secrets'))
    await this.run('mount', '--bind', join(dir, 'folders'), foldersDir)

    // Unless its data root is a shared mount, dockerd binds it onto itself and hides the mounts below.
    const dataRoot = join(dir, 'engine/data')
    await this.run('mount', '--bind', '--make-shared', dataRoot, dataRoot)
    await this.run('mount', '--bind', join(dir, 'volumes'), engine.volumeDir(''))
    await engine.restart()
    assert.ok(existsSync(join(dir, 'volumes/metadata.db')), 'the volumes are not on the disk')

    const environment = ['env', `TMPDIR=${join(dir, 'tmp')}`, ...this.#environment]
    this.#prefix.splice(0, Infinity, ...engine.prefix, ...environment)
    this.startDaemon()
  }

  /** Drops the unwritten data, the processes and the kernel's state. No peer gets a FIN. */
  async cutPower(): Promise<void> {
    this.lan.setPlugged(this.number, false)
    this.signalDaemon('SIGSTOP')
    this.disk.cutPower()
    await this.#killAll()

    rmSync(join(this.dir, 'engine/exec'), { recursive: true, force: true })
    this.disk.remount()
    this.lan.resetHost(this.number, this.daemon.address)
  }

  startDaemon(): void {
    this.#isDaemonWanted = true
    this.daemon.start()
    void this.#supervise()
  }

  /** Ends the daemon by a signal, and waits for its exit as long as systemd does. */
  async endDaemon(signal: NodeJS.Signals): Promise<void> {
    this.#isDaemonWanted = false
    this.signalDaemon(signal)
    const timer = setTimeout(() => {
      this.#crashes.push(`the daemon has not exited after ${signal}`)
      this.signalDaemon('SIGKILL')
    }, 300_000)
    await this.daemon.exited()
    clearTimeout(timer)
    if (this.daemon.exitCode) this.#crashes.push(`${signal} gave exit code ${this.daemon.exitCode}`)
  }

  signalDaemon(signal: NodeJS.Signals): void {
    if (this.daemon.isRunning) process.kill(this.daemon.pid, signal)
  }

  /** The active ingress. Null if the node has none, as outside a cluster. */
  get ingressPid(): number | null {
    return orNull(() => {
      const pid = Number(readFileSync(join(this.dir, 'data/ingress.pid'), 'utf8'))
      assert.match(readFileSync(`/proc/${pid}/cmdline`, 'utf8'), /ingress/)
      return pid
    })
  }

  /** Signals an ingress, whose end then does not count as a crash. */
  signalIngress(pid: number | null, signal: NodeJS.Signals): void {
    if (pid === null) return
    this.#targets.add(pid)
    orNull(() => process.kill(pid, signal))
  }

  /** Sets the daemon's wall clock apart from the real time. */
  setClock(offsetSeconds: number): void {
    const path = join(this.dir, 'clock')
    writeFileSync(`${path}.new`, `${offsetSeconds < 0 ? '' : '+'}${offsetSeconds}`)
    renameSync(`${path}.new`, path)
  }

  /** Returns the unexpected exits and the logged bugs since the last call. */
  takeCrashes(): string[] {
    const log = this.daemon.log()
    const lines = log.slice(this.#checkedLogLength).split('\n')
    this.#checkedLogLength = log.length

    const logged = lines.filter((line) => {
      if (!line.includes('lost the ingress')) return isLoggedBug(line)
      return ![...line.matchAll(/"pid":(\d+)/g)].some(([, pid]) => this.#targets.has(Number(pid)))
    })
    return [...this.#crashes.splice(0), ...logged].map((it) => `${this.name}: ${it.slice(0, 600)}`)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#killAll()
    this.disk[Symbol.dispose]()
  }

  async #supervise(): Promise<void> {
    const { pid } = this.daemon
    const isMissed = (): boolean => this.#isDaemonWanted && this.daemon.pid === pid
    await this.daemon.exited()
    if (!isMissed()) return
    const lastWords = this.daemon.log().slice(-400)
    this.#crashes.push(`the daemon exited with ${this.daemon.exitCode}: ${lastWords}`)
    await sleep(3000)
    if (isMissed()) this.startDaemon()
  }

  async #killAll(): Promise<void> {
    this.#isDaemonWanted = false
    if (this.daemon.isRunning) await this.daemon.killNode()
    await this.engine.kill()
    await this.engine.killOtherProcesses()
    await this.engine.stop()
  }
}

/** The errors that a node rightly logs during a fault, or when it is removed. */
const expectedErrors = [
  /\b(?:ENOSPC|EIO|EROFS)\b/,
  /"the disk .*(?:hangs|does not complete writes|is full|has free space)/,
  /"the ingress is hung; killing it/,
  /unless the process was suspended/,
  /"this node was removed/,
]

const isLoggedBug = (line: string): boolean =>
  /"level":[56]0\b|InvariantError|TypeError|RangeError/.test(line) &&
  !expectedErrors.some((pattern) => pattern.test(line))
