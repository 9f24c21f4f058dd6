import { readFile, stat } from 'node:fs/promises'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { resolve } from 'node:path'
import { PassThrough, Transform, Writable } from 'node:stream'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { advise, sessionRemedies, type Remedy } from '#model/remedies.ts'
import { killGroup } from '#platform/runtime/run-program.ts'
import type { ExecSpec } from '#wire/task-session/protocol.ts'
import type { ContainerRequest } from '../container-engine.ts'
import { engineFault, taskNotRunning } from '../engine-fault.ts'
import { taskEnvironment } from './command.ts'
import { exitCodeOf, spawnGroup } from './supervised-child.ts'
import { dialTask, notListening, TaskProcesses } from '../exec/listeners.ts'
import type { TaskAccess, TaskCommand } from '../task-access.ts'

/** A task of the process runtime that has started. */
interface StartedProcess {
  readonly request: ContainerRequest
  readonly pid: number
  /** The task's `PORT`. */
  readonly port: number
  /** The task's default environment, which the variables of its spec override. */
  readonly baseEnv: Readonly<Record<string, string>>
  /** Aborts when the task ends. */
  readonly ended: AbortSignal
  readonly allowsCommands: boolean
}

/** Runs commands beside a task that is a process on the host, and connects to its ports. */
export class ProcessAccess implements TaskAccess {
  readonly #task: StartedProcess
  readonly #processes: TaskProcesses

  constructor(task: StartedProcess) {
    this.#task = task
    this.#processes = new TaskProcesses(
      task.pid,
      async (pid) => (await sessionOf(pid)) === task.pid,
    )
  }

  async exec(spec: ExecSpec, signal: AbortSignal): Promise<TaskCommand> {
    const { request, baseEnv, ended } = this.#task
    const refusal = this.#refusalOf(spec)
    if (refusal !== null) throw new MeshError({ code: 'engine/refused', ...refusal })
    const cwd = resolve(request.settings.Dir ?? '', spec.WorkingDir)
    if ((await stat(cwd).catch(() => null))?.isDirectory() !== true) {
      throw engineFault('engine/refused', `no such directory: ${cwd}`)
    }
    if (ended.aborted || signal.aborted) throw taskNotRunning()

    const env = taskEnvironment({ ...request, env: [...request.env, ...spec.Env] }, baseEnv)
    // The shell that runs the command gives the exit codes 126 and 127.
    const child = spawnGroup(spec.Cmd, { env, cwd, stdin: spec.AttachStdin ? 'pipe' : 'ignore' })

    // Merge both outputs into one stream of frames.
    const output = new PassThrough({ objectMode: true, highWaterMark: 1 })
    const copies = (['stdout', 'stderr'] as const).map((stream) => {
      const frames = new Transform({
        readableObjectMode: true,
        readableHighWaterMark: 1,
        transform: (message: Buffer, _encoding, done) => done(null, { stream, message }),
      })
      child[stream]
        ?.on('error', () => frames.end())
        .pipe(frames)
        .pipe(output, { end: false })
      return once(frames, 'end')
    })
    void Promise.all(copies).then(() => output.end())

    // The command ends with its task or its session.
    const kill = (): void => killGroup(child.pid)
    const causes = [ended, signal]
    for (const cause of causes) cause.addEventListener('abort', kill)
    signal.addEventListener('abort', () => {
      for (const stream of [...child.stdio, output]) stream?.destroy()
    })
    const exitCode = new Promise<number>((resolveCode) => {
      const finish = (code: number | null, exitSignal: NodeJS.Signals | null): void => {
        for (const cause of causes) cause.removeEventListener('abort', kill)
        kill()
        resolveCode(exitCodeOf(code, exitSignal))
      }
      child.once('exit', finish).once('error', () => finish(126, null))
    })

    const pipe = child.stdin?.on('error', () => {})
    const stdin = new Writable({
      write: (chunk: Buffer, _encoding, done) => (pipe ? pipe.write(chunk, () => done()) : done()),
    }).once('finish', () => pipe?.end())
    return { stdin, output, resize: () => Promise.resolve(), exitCode: () => exitCode }
  }

  /**
   * Opens a TCP connection to a port of the task. As for the ingress, the ports of the service
   * stand for the task's `PORT`.
   */
  async connect(port: number): Promise<Socket> {
    const { request, ended, port: ownPort } = this.#task
    const { targetPorts } = request
    const isMapped = targetPorts.length === 0 || targetPorts.includes(port)
    const candidates = isMapped ? [port, ownPort] : [port]
    for (const candidate of candidates) {
      const hosts = await this.#processes.findHosts(candidate)
      if (hosts.length > 0) return dialTask(hosts, candidate)
    }
    throw ended.aborted ? taskNotRunning() : notListening(port)
  }

  #refusalOf({
    Terminal,
    User,
  }: ExecSpec): { reason: string; hint?: string; remedy?: Remedy } | null {
    if (!this.#task.allowsCommands) {
      const reason = 'this node runs its tasks without isolation, and does not allow commands'
      return {
        reason,
        ...advise(sessionRemedies.allowCommands),
      }
    }
    if (Terminal !== null) {
      return {
        reason: 'the process runtime has no terminals',
        ...advise(sessionRemedies.omitTerminal),
      }
    }
    if (User === '') return null
    return {
      reason: 'the process runtime cannot change the user',
      ...advise(sessionRemedies.omitUser),
    }
  }
}

/**
 * Returns the session id of a process, which is the fourth field after the command name
 * (proc_pid_stat(5)).
 */
async function sessionOf(pid: number): Promise<number> {
  const text = await readFile(`/proc/${pid}/stat`, 'latin1').catch(() => '')
  return Number(text.slice(text.lastIndexOf(')') + 2).split(' ')[3])
}
