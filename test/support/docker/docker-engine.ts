// Starts a private dockerd for a test, and removes what it leaves on the machine.
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import {
  closeSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
} from 'node:fs'
import { request } from 'node:http'
import { join } from 'node:path'
import { createHash } from 'node:crypto'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import which from 'which'
import { orNull } from '#mesh/base/mesh-error.ts'
import { eventually } from '../eventually.ts'

export interface DockerdOptions {
  /** Distinguishes the engines of one test. It is part of the hash that names the bridge. */
  readonly name: string
  /** Holds data, sockets and log. Keep it short: a socket path has at most 107 bytes. */
  readonly dir: string
}

/** A running dockerd. */
export interface DockerEngineHandle {
  /** Path of the engine's socket. */
  readonly socket: string
  readonly pid: number
  /** Imports a tiny image with a shell, such as `busybox:latest`, without a registry. */
  importBusyboxImage(tag: string): Promise<void>
  /** Runs the docker CLI against this engine and returns its output. */
  docker(...args: string[]): string
  /** Simulates a crash of dockerd. Containers and their shims keep running. */
  kill(): Promise<void>
  /** Starts dockerd again on the same data, with additional flags. */
  restart(...flags: string[]): Promise<void>
  /** Stops dockerd, and removes its containers, bridges, firewall rules and data. */
  stop(): Promise<void>
}

const readyTimeoutMs = 60_000
const stopTimeoutMs = 20_000

/** Returns why dockerd cannot run on this machine, or null if it can. */
export function dockerUnavailable(): string | null {
  if (process.getuid?.() !== 0) return 'only root can start dockerd'
  for (const program of ['dockerd', 'docker', 'iptables', 'ip', 'busybox', 'tar']) {
    if (which.sync(program, { nothrow: true }) === null) return `there is no ${program} on the PATH`
  }
  return null
}

/** Starts a dockerd with a separate data directory, socket and bridge in 198.18.0.0/15. */
export async function startDockerEngine(options: DockerdOptions): Promise<DockerEngineHandle> {
  const { name, dir } = options
  const digest = createHash('sha256').update(`${name} ${dir} ${process.pid}`).digest()
  const bridge = `mesht${digest.toString('hex').slice(0, 8)}`
  const address = `198.${18 + ((digest[8] ?? 0) & 1)}.${digest[9]}.1/24`
  const socket = join(dir, 'docker.sock')
  mkdirSync(dir, { recursive: true })
  const forwardPolicy = readForwardPolicy()
  run('ip', 'link', 'add', 'name', bridge, 'type', 'bridge')
  run('ip', 'addr', 'add', address, 'dev', bridge)
  run('ip', 'link', 'set', bridge, 'up')
  let daemon: ChildProcess | null = null

  const start = async (...flags: string[]): Promise<void> => {
    daemon = spawnDaemon({ dir, socket, bridge, flags })
    await waitForDockerd(daemon, socket, dir)
  }
  const end = async (signal: NodeJS.Signals): Promise<void> => {
    if (daemon !== null) await endProcess(daemon, signal)
    daemon = null
  }
  const kill = async (): Promise<void> => {
    await end('SIGKILL')
    // Its containerd is orphaned now, and the next dockerd could not use it.
    killByPidFile(join(dir, 'exec/containerd/containerd.pid'))
  }
  const stop = async (): Promise<void> => {
    const networks = readNetworkBridges(socket)
    await end('SIGTERM')
    killByPidFile(join(dir, 'exec/containerd/containerd.pid'))
    killShims(dir)
    run('iptables', '-P', 'FORWARD', forwardPolicy)
    for (const each of [bridge, ...networks]) {
      run('ip', 'link', 'del', each)
      removeRules(each)
    }
    unmountBelow(dir)
    rmSync(dir, { recursive: true, force: true, maxRetries: 5 })
  }
  const docker = (...args: string[]): string => dockerAt(socket, ...args)

  try {
    await start()
  } catch (error) {
    await stop()
    throw error
  }
  return {
    socket,
    get pid() {
      return daemon?.pid ?? 0
    },
    importBusyboxImage: (tag) => Promise.resolve(importBusybox({ dir, socket, tag })),
    docker,
    kill,
    restart: start,
    stop,
  }
}

function spawnDaemon(options: {
  dir: string
  socket: string
  bridge: string
  flags: readonly string[]
}): ChildProcess {
  const { dir, socket, bridge, flags } = options
  const log = openSync(join(dir, 'dockerd.log'), 'a')
  rmSync(join(dir, 'docker.pid'), { force: true })
  const daemon = spawn(
    'dockerd',
    [
      `--host=unix://${socket}`,
      `--data-root=${join(dir, 'data')}`,
      `--exec-root=${join(dir, 'exec')}`,
      `--pidfile=${join(dir, 'docker.pid')}`,
      `--bridge=${bridge}`,
      // Otherwise dockerd enables forwarding and sets the machine's FORWARD policy to DROP.
      '--ip-forward=false',
      '--userland-proxy=false',
      ...flags,
    ],
    // A proxy that refuses connections: a task's pull of `busybox` must not reach a public registry.
    { env: { ...process.env, HTTPS_PROXY: 'http://127.0.0.1:9' }, stdio: ['ignore', log, log] },
  )
  closeSync(log)
  return daemon
}

/** Waits until dockerd responds. Throws with the end of its log if it exits first. */
export async function waitForDockerd(
  daemon: ChildProcess,
  socket: string,
  dir: string,
): Promise<void> {
  await eventually(async () => {
    if (daemon.exitCode !== null) return
    await ping(socket)
  }, readyTimeoutMs)
  if (daemon.exitCode === null) return
  const log = readFileSync(join(dir, 'dockerd.log'), 'utf8')
  throw new Error(`dockerd ended with ${daemon.exitCode}:\n${log.slice(-3000)}`)
}

function ping(socketPath: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const options = { socketPath, path: '/_ping', agent: false, timeout: 2_000 }
    const call = request(options, (response) => resolve(text(response)))
    call.once('timeout', () => call.destroy(new Error('no response')))
    call.once('error', reject)
    call.end()
  })
}

/** Signals a child and waits for its exit. Sends SIGKILL after 20 s. */
export async function endProcess(child: ChildProcess, signal: NodeJS.Signals): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return
  const ended = once(child, 'exit')
  child.kill(signal)
  const isTimedOut = await Promise.race([
    ended.then(() => false),
    sleep(stopTimeoutMs, true, { ref: false }),
  ])
  if (isTimedOut) {
    child.kill('SIGKILL')
    await ended
  }
}

/** Kills the process that a pid file names, and removes the file. */
export function killByPidFile(path: string): void {
  if (!existsSync(path)) return
  try {
    process.kill(Number(readFileSync(path, 'utf8')), 'SIGKILL')
  } catch {
    // The process has already exited.
  }
  rmSync(path)
}

/** Kills the shims of the engine in `dir`, and their containers. */
export function killShims(dir: string): void {
  for (const pid of readdirSync('/proc').filter((name) => /^\d+$/.test(name))) {
    const args = readProc(`${pid}/cmdline`).split('\0')
    const isShim = args[0]?.includes('containerd-shim') === true
    if (!isShim || !args.some((word) => word.startsWith(`${dir}/`))) continue
    const threads = orNull(() => readdirSync(`/proc/${pid}/task`)) ?? []
    const children = threads.flatMap(
      (id) => readProc(`${pid}/task/${id}/children`).match(/\d+/g) ?? [],
    )
    for (const each of [pid, ...children]) orNull(() => process.kill(Number(each), 'SIGKILL'))
  }
}

function readProc(path: string): string {
  try {
    return readFileSync(join('/proc', path), 'latin1')
  } catch {
    return ''
  }
}

const dockerAt = (socket: string, ...args: string[]): string =>
  run('docker', '-H', `unix://${socket}`, ...args).trimEnd()

/** Imports the system's busybox as an image. The archive stays at `dir/busybox.tar`. */
export function importBusybox(to: { dir: string; socket: string; tag: string }): void {
  const { dir, socket, tag } = to
  const root = join(dir, 'busybox')
  rmSync(root, { recursive: true, force: true })
  mkdirSync(join(root, 'bin'), { recursive: true })
  mkdirSync(join(root, 'tmp'), { recursive: true })
  copyFileSync(which.sync('busybox'), join(root, 'bin/busybox'))
  for (const applet of run('busybox', '--list').trim().split('\n')) {
    if (applet !== 'busybox') symlinkSync('busybox', join(root, 'bin', applet))
  }
  const archive = join(dir, 'busybox.tar')
  run('tar', '-C', root, '-cf', archive, '.')
  const changes = ['ENV PATH=/bin', 'CMD ["sh"]'].flatMap((change) => ['--change', change])
  dockerAt(socket, 'import', ...changes, archive, tag)
}

/** Returns the interfaces of user-defined networks, which dockerd leaves behind when it ends. */
function readNetworkBridges(socket: string): string[] {
  try {
    const ids = dockerAt(socket, 'network', 'ls', '-q', '-f', 'type=custom', '-f', 'driver=bridge')
    return ids === '' ? [] : ids.split('\n').map((id) => `br-${id}`)
  } catch {
    return []
  }
}

function readForwardPolicy(): string {
  return /^-P FORWARD (\w+)/m.exec(run('iptables', '-S', 'FORWARD'))?.[1] ?? 'ACCEPT'
}

/** Removes the iptables rules of a bridge, which dockerd leaves behind. */
function removeRules(bridge: string): void {
  for (const table of ['filter', 'nat']) {
    for (const rule of run('iptables', '-t', table, '-S').split('\n')) {
      const args = rule.split(' ')
      if (args[0] !== '-A' || !args.includes(bridge)) continue
      run('iptables', '-t', table, '-D', ...args.slice(1))
    }
  }
}

function unmountBelow(dir: string): void {
  const mounts = readFileSync('/proc/mounts', 'utf8')
    .split('\n')
    .map((line) => line.split(' ')[1] ?? '')
    .filter((path) => path.startsWith(`${dir}/`))
  for (const path of mounts.reverse()) run('umount', '-l', path)
}

const run = (program: string, ...args: string[]): string =>
  execFileSync(program, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] })
