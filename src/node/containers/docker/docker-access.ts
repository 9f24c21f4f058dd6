import { readFile } from 'node:fs/promises'
import { request } from 'node:http'
import { BoundSocket, isIPv6, type Socket } from 'node:net'
import { networkInterfaces } from 'node:os'
import { addAbortSignal } from 'node:stream'
import { text } from 'node:stream/consumers'
import type { ContainerInspectInfo, Exec } from 'dockerode'
import { InvariantError } from '#mesh/base/assert.ts'
import { backoffMs } from '#mesh/base/backoff.ts'
import { sleep, type Clock } from '#mesh/base/clock.ts'
import { SerialQueue } from '#mesh/base/fifo.ts'
import { isInCidr } from '#mesh/base/ipv4.ts'
import { isFault } from '#mesh/base/mesh-error.ts'
import { LogFrameDecoder, type LogFrame } from '#model/formats/log-frames.ts'
import { inNetworkNamespace } from '#platform/kernel/network-namespace.ts'
import type { ExecSpec } from '#wire/task-session/protocol.ts'
import type { DockerCalls } from './calls.ts'
import { addressOf } from './container-state.ts'
import type { DockerClient } from './docker-client.ts'
import { DockerFiles } from './docker-files.ts'
import { EngineAgent } from './engine-agent.ts'
import { engineFault, taskNotRunning } from '../engine-fault.ts'
import { dialTask, listenersOn, notListening, TaskProcesses } from '../exec/listeners.ts'
import type { CreatedAccess, TaskCommand } from '../task-access.ts'

interface DockerAccessDeps {
  readonly client: DockerClient
  readonly calls: DockerCalls
  readonly socketPath: string
  readonly clock: Clock
  /** The ids of the containers that meshd has paused for a copy. */
  readonly pausedForBackup?: ReadonlySet<string>
}

const maxExitPolls = 30

/** The polls of a command that waits for the end of meshd's own pause. They outlast two pauses. */
const pausePolls = { periodMs: 200, max: 100 }

/** Runs commands in a task's Docker container, and connects to its ports. */
export class DockerAccess implements CreatedAccess {
  readonly files: DockerFiles
  readonly #info: ContainerInspectInfo
  readonly #deps: DockerAccessDeps
  readonly #processes: TaskProcesses

  constructor(info: ContainerInspectInfo, deps: DockerAccessDeps) {
    this.#info = info
    this.#deps = deps
    this.files = new DockerFiles(info, deps.client, (call, signal) =>
      this.#afterOwnPause(call, signal),
    )
    this.#processes = new TaskProcesses(info.State.Pid, (pid) => this.#contains(pid))
  }

  async exec(spec: ExecSpec, signal: AbortSignal): Promise<TaskCommand> {
    const { client, calls } = this.#deps
    const { Terminal, Cmd, Env, ...settings } = spec
    const Tty = Terminal !== null
    const options = {
      ...settings,
      Cmd: [...Cmd],
      Env: [...Env],
      Tty,
      AttachStdout: true,
      AttachStderr: true,
      // Engines before API 1.42 ignore it, and need the resize below.
      ...(Terminal && { ConsoleSize: [Terminal.Height, Terminal.Width] as [number, number] }),
    }

    const start = async () => {
      const exec = await calls.run((abortSignal) =>
        client.docker.getContainer(this.#info.Id).exec({ ...options, abortSignal }),
      )
      const socket = await calls.run((deadline) =>
        this.#hijack(`/exec/${exec.id}/start`, deadline, JSON.stringify({ Detach: false, Tty })),
      )
      return { exec, socket }
    }
    const { exec, socket } = await this.#afterOwnPause(start, signal)
    const hangUp = (): void => void this.#hangUp(exec, socket).catch(() => {})
    if (signal.aborted) hangUp()
    else signal.addEventListener('abort', hangUp)

    // A call fails if the command has ended.
    const resize = inOrder(async ({ Height: h, Width: w }) => {
      await calls.run((abortSignal) => exec.resize({ h, w, abortSignal })).catch(() => {})
    })
    if (Terminal !== null) void resize(Terminal)

    let firstOutput: string | undefined
    async function* output(): AsyncGenerator<LogFrame> {
      for await (const frame of framesOf(socket, Tty)) {
        firstOutput ??= Buffer.from(frame.message.subarray(0, 4096)).toString('latin1')
        yield frame
      }
    }

    const exitCode = async (): Promise<number> => {
      const { ExitCode, Pid } = await this.#waitForExit(exec)
      signal.removeEventListener('abort', hangUp)
      // Engine 20.10 gives 126 for a missing program too.
      const isMissing = Pid === 0 && /exec: ".*(?:not found|no such file)/.test(firstOutput ?? '')
      return isMissing ? 127 : ExitCode
    }

    return { stdin: socket, output: output(), resize, exitCode }
  }

  async attach(
    { Terminal }: Pick<ExecSpec, 'Terminal'>,
    signal: AbortSignal,
  ): Promise<TaskCommand> {
    const { client, calls, clock } = this.#deps
    const { Id, Config } = this.#info
    const container = client.docker.getContainer(Id)
    const endpoint = `/containers/${Id}/attach?stream=1&stdin=1&stdout=1&stderr=1`
    const socket = await calls.run((deadline) => this.#hijack(endpoint, deadline))
    addAbortSignal(signal, socket)

    // The container may be removed before a slow client has read its output.
    const exited = container.wait({ condition: 'next-exit', abortSignal: signal }).then(
      ({ StatusCode }: { StatusCode: number }) => StatusCode,
      () => null,
    )

    // A terminal can be resized only once the container runs.
    const resize = inOrder(async ({ Height: h, Width: w }) => {
      for (let poll = 0; poll < maxExitPolls && !socket.destroyed; poll++) {
        try {
          await calls.run((abortSignal) => container.resize({ h, w, abortSignal }))
          return
        } catch {
          await sleep(clock, backoffMs(poll, 10, 1000))
        }
      }
    })
    if (Terminal !== null) void resize(Terminal)

    let state: ContainerInspectInfo['State'] | undefined
    async function* output(): AsyncGenerator<LogFrame> {
      yield* framesOf(socket, Config.Tty)
      state = (await calls.inspectContainer(Id))?.State
      if (state?.Error) yield { stream: 'stderr', message: Buffer.from(`${state.Error}\n`) }
    }

    async function exitCode(): Promise<number> {
      // A start that has failed leaves 126 or 127, and ends no wait.
      if (state?.Error) return state.ExitCode || 125
      if (state?.Status === 'exited') return state.ExitCode
      const code = state?.Status === 'created' ? null : await calls.run(() => exited)
      if (code === null) throw taskNotRunning()
      return code
    }

    return { stdin: socket, output: output(), resize, exitCode }
  }

  async connect(port: number): Promise<Socket> {
    const { State, HostConfig, Id } = this.#info
    const isVisible = await this.#contains(State.Pid)
    const isOnHost = HostConfig.NetworkMode === 'host'
    if (isVisible && isOnHost) return dialTask(await this.#processes.findHosts(port), port)

    // A sandbox such as gVisor has its own network stack, so proc(5) shows no listener.
    const hosts = isVisible ? (await listenersOn(State.Pid, port)).map(({ host }) => host) : []
    if (hosts.length > 0 && canEnter(State.Pid)) {
      return dialTask(hosts, port, (host) => socketInNamespace(State.Pid, host))
    }

    const { calls, client } = this.#deps
    const current = await calls.run((abortSignal) =>
      client.docker.getContainer(Id).inspect({ abortSignal }),
    )
    if (!current.State.Running) throw taskNotRunning()
    if (isVisible && hosts.length === 0 && HostConfig.Runtime === 'runc') throw notListening(port)
    const address = isOnHost ? null : addressOf(current)
    if (address) return dialTask([address], port, socketOnBridge)
    const reason =
      "the task has no address of its own, and meshd cannot enter the engine's containers"
    throw engineFault('engine/refused', reason)
  }

  /**
   * Whether a process belongs to the container. False for every pid if the daemon does not see the
   * engine's processes.
   */
  async #contains(pid: number): Promise<boolean> {
    return (await readFile(`/proc/${pid}/cgroup`, 'latin1').catch(() => '')).includes(this.#info.Id)
  }

  /**
   * Starts an exec or attaches, and returns the raw connection. It avoids dockerode's `start`, whose socket
   * loses the last output if the command leaves input unread.
   */
  async #hijack(endpoint: string, signal: AbortSignal, body?: string): Promise<Socket> {
    const { minor } = await this.#deps.client.api(signal)
    const agent = new EngineAgent(this.#deps.socketPath)
    const headers = { connection: 'Upgrade', upgrade: 'tcp', 'content-type': 'application/json' }
    const path = `/v1.${minor}${endpoint}`
    return new Promise((resolve, reject) => {
      request({ agent, host: 'docker', method: 'POST', path, headers, signal })
        .once('upgrade', (_response, socket, head) => {
          socket.on('error', () => {}).unshift(head)
          resolve(socket)
        })
        .once('response', (response) => {
          text(response).then((why) => reject(engineFault('engine/refused', why.trim())), reject)
        })
        .on('error', reject)
        .end(body)
    })
  }

  /**
   * Polls an exec until it has an exit code. The engine may close the output shortly before it
   * records the exit.
   */
  async #waitForExit(exec: Exec): Promise<{ readonly ExitCode: number; readonly Pid: number }> {
    const { calls, clock } = this.#deps
    for (let poll = 0; poll < maxExitPolls; poll++) {
      const { Running, ExitCode, Pid } = await calls.run((abortSignal) =>
        exec.inspect({ abortSignal }),
      )
      if (!Running && ExitCode !== null) return { ExitCode, Pid }
      await sleep(clock, backoffMs(poll, 10, 1000))
    }
    throw engineFault('engine/refused', 'the engine closed the output of a command that still runs')
  }

  /** Runs a call, and repeats it while the engine refuses it during meshd's own pause for a copy. */
  async #afterOwnPause<T>(call: () => Promise<T>, signal: AbortSignal): Promise<T> {
    const { clock, pausedForBackup } = this.#deps
    const isPaused = (): boolean => pausedForBackup?.has(this.#info.Id) === true

    for (let poll = 0; ; poll++) {
      const wasPaused = isPaused()
      try {
        return await call()
      } catch (error) {
        const mayWorkLater = isFault(error, 'engine/refused') && (wasPaused || isPaused())
        if (!mayWorkLater || poll === pausePolls.max) throw error
      }
      await sleep(clock, pausePolls.periodMs, signal)
    }
  }

  /**
   * Closes an exec's connection, and sends SIGHUP to its process group. The engine has no call that
   * ends a command, and would leave a shell running for ever.
   */
  async #hangUp(exec: Exec, socket: Socket): Promise<void> {
    socket.destroy()
    const { calls, clock } = this.#deps
    for (let poll = 0; poll < maxExitPolls; poll++) {
      const { ExitCode, Pid } = await calls.run((abortSignal) => exec.inspect({ abortSignal }))
      if (ExitCode !== null) return
      // The runtime makes the command the leader of a process group.
      if (Pid > 0) {
        if (await this.#contains(Pid)) process.kill(-Pid, 'SIGHUP')
        return
      }
      await sleep(clock, backoffMs(poll, 10, 1000))
    }
  }
}

/** Makes each resize wait for the one before it, because the engine may apply concurrent calls in any order. */
function inOrder(resize: TaskCommand['resize']): TaskCommand['resize'] {
  const queue = new SerialQueue()
  return (size) => queue.run(() => resize(size))
}

async function* framesOf(socket: Socket, isTerminal: boolean): AsyncGenerator<LogFrame> {
  const decoder = new LogFrameDecoder()
  for await (const chunk of readToEnd(socket)) {
    yield* isTerminal
      ? [{ stream: 'stdout' as const, message: chunk }]
      : decoder.decodePieces(chunk)
  }
}

/**
 * Yields all data of an exec's socket, also after a reset. The engine resets the connection if
 * input is left unread. What it sent before that still counts.
 */
async function* readToEnd(socket: Socket): AsyncGenerator<Buffer> {
  try {
    yield* socket
  } catch {
    while (socket.readableLength > 0) yield socket.read() as Buffer
  }
}

/**
 * Whether this daemon can enter the network namespace of a process. False for a daemon without
 * CAP_SYS_ADMIN.
 */
function canEnter(pid: number): boolean {
  try {
    inNetworkNamespace(pid, () => {})
    return true
  } catch (error) {
    if (error instanceof InvariantError) throw error
    return false
  }
}

const socketInNamespace = (pid: number, host: string): BoundSocket =>
  inNetworkNamespace(pid, () => new BoundSocket({ host: isIPv6(host) ? '::' : '0.0.0.0' }))

/**
 * Creates a socket for dialling `host`, bound to the overlay bridge of its subnet if there is one.
 * The host reaches a container on an overlay network only from the address of its bridge.
 */
function socketOnBridge(host: string): BoundSocket {
  const gateway = Object.entries(networkInterfaces())
    .flatMap(([device, addresses = []]) => (device.startsWith('mb-') ? addresses : []))
    .find(({ cidr }) => isInCidr(host, cidr ?? ''))
  return new BoundSocket({ host: gateway?.address ?? '0.0.0.0' })
}
