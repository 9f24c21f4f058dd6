// Notices the ways into a task that are no route and no port: a command, a copied file and a forwarded port.
// It also notices another container that starts on the tasks' data.
import { mkdir, readFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { z } from 'zod'
import { sleep, type Clock } from '#mesh/base/clock.ts'
import { parseJsonObject } from '#mesh/base/json.ts'
import { readJsonLines, type DockerCalls } from '../containers/docker/calls.ts'
import { healthCommandOf } from '../containers/exec/start-checks.ts'
import { replaceFile } from '../volumes/volume-files.ts'

/** What a `VisitWatch` needs. */
export interface VisitWatchOptions {
  /** The file in which the watch outlasts the daemon. */
  readonly path: string
  /** Whether the watch may begin now. Otherwise it must have begun under an earlier daemon. */
  readonly mayBegin: boolean
  /** Whether a container's labels are those of a task of the stack. */
  readonly isWatched: (labels: Readonly<Record<string, string>>) => boolean
  /** Whether another container can write to the stack's data. */
  readonly canWrite: (containerId: string) => Promise<boolean>
  readonly calls: DockerCalls
  readonly clock: Clock
}

const fileSchema = z.object({ sinceMs: z.number(), isVisited: z.boolean() })

const eventSchema = z.object({
  Type: z.string(),
  Action: z.string(),
  timeNano: z.number(),
  Actor: z.object({ ID: z.string(), Attributes: z.record(z.string(), z.string()) }),
})

/** The engine keeps this many events. A replay of so many may lack earlier ones. */
const maxReplayedEvents = 256

const reconnectMs = 500

/** Watches the tasks of one stack on this node during an undo window. */
export class VisitWatch implements Disposable {
  readonly #options: VisitWatchOptions
  readonly #closed = new AbortController()
  readonly #loaded: Promise<void>
  #sinceMs = 0
  #isVisited = false
  #saving = Promise.resolve()

  constructor(options: VisitWatchOptions) {
    this.#options = options
    this.#loaded = this.#load().catch(() => void (this.#isVisited = true))
    void this.#loaded.then(() => this.#followEvents())
  }

  /** Notes a visit. It has reached the disk when this resolves. */
  async noteVisit(): Promise<void> {
    await this.#loaded
    this.#isVisited = true
    await this.#save()
  }

  /** Resolves with whether a task was visited since the watch began, or is now, or that is not known. */
  async isVisited(): Promise<boolean> {
    await this.#loaded
    const isOpen = this.#isVisited || (await this.#hasCommand().catch(() => true))
    if (isOpen) await this.noteVisit().catch(() => {})
    return this.#isVisited
  }

  [Symbol.dispose](): void {
    this.#closed.abort()
  }

  async #load(): Promise<void> {
    const { path, mayBegin, clock } = this.#options
    const saved = fileSchema.safeParse(
      parseJsonObject(await readFile(path, 'utf8').catch(() => '')),
    ).data
    this.#sinceMs = saved?.sinceMs ?? clock.nowMs()
    this.#isVisited = saved?.isVisited ?? !mayBegin
    await mkdir(dirname(path), { recursive: true })
    await this.#save()
  }

  #save(): Promise<void> {
    const write = (): Promise<void> =>
      replaceFile(
        this.#options.path,
        JSON.stringify({ sinceMs: this.#sinceMs, isVisited: this.#isVisited }),
      )
    return (this.#saving = this.#saving.then(write, write))
  }

  /** Follows the engine's events. Each connection first replays those since the watch began. */
  async #followEvents(): Promise<void> {
    const { signal } = this.#closed
    while (!signal.aborted && !this.#isVisited) {
      await this.#readEvents(signal).catch(() => {})
      await sleep(this.#options.clock, reconnectMs, signal)
    }
  }

  async #readEvents(abortSignal: AbortSignal): Promise<void> {
    const { calls, clock, isWatched, canWrite } = this.#options
    const connectedAtMs = clock.nowMs()
    const stream = await calls.docker.getEvents({ since: this.#sinceMs / 1000, abortSignal })

    let replayed = 0
    for await (const line of readJsonLines(stream)) {
      const { Type, Action = '', timeNano = 0, Actor } = eventSchema.safeParse(line).data ?? {}
      if (timeNano / 1e6 < connectedAtMs && ++replayed >= maxReplayedEvents) return this.noteVisit()
      if (Actor === undefined || Type !== 'container') continue
      if (!isWatched(Actor.Attributes)) {
        const isWriter = Action === 'start' && (await canWrite(Actor.ID).catch(() => true))
        if (isWriter) return this.noteVisit()
        continue
      }

      const [, command] = /^exec_start: (.*)$/s.exec(Action) ?? []
      const isCommand = command !== undefined && !(await this.#isHealthCheck(Actor.ID, command))
      if (isCommand || Action === 'extract-to-dir') return this.noteVisit()
    }
  }

  /** Whether a command runs in a task now. It may have begun before the watch. */
  async #hasCommand(): Promise<boolean> {
    const { calls, isWatched } = this.#options
    const containers = (await calls.listContainers()).filter(({ Labels }) => isWatched(Labels))
    for (const { Id } of containers) {
      for (const id of (await calls.inspectContainer(Id))?.ExecIDs ?? []) {
        const exec = await calls.find(() => calls.docker.getExec(id).inspect())
        if (exec?.Running !== true) continue
        const { entrypoint, arguments: words } = exec.ProcessConfig
        if (!(await this.#isHealthCheck(Id, [entrypoint, ...(words ?? [])].join(' ')))) return true
      }
    }
    return false
  }

  async #isHealthCheck(container: string, command: string): Promise<boolean> {
    const info = await this.#options.calls.inspectContainer(container).catch(() => null)
    return info !== null && healthCommandOf(info).join(' ').trim() === command.trim()
  }
}
