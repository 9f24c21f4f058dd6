import { pipeline } from 'node:stream'
import type Docker from 'dockerode'
import split from 'split2'
import type { Clock } from '#mesh/base/clock.ts'
import { asData, MeshError, type Fault } from '#mesh/base/mesh-error.ts'
import { advise, hostRemedies } from '#model/remedies.ts'
import { toNodeError } from '#model/node-errors.ts'
import { hideQuotedSpec } from '#model/secrets/engine-errors.ts'
import { deadline, untilAborted } from '#platform/runtime/deadline.ts'
import { engineFault, isEngineFault } from '../engine-fault.ts'

/** Timeout of a request that does not wait for a container. */
const callTimeoutMs = 15_000
/**
 * Timeout of a health check of the engine. It is short, because it bounds the time to detect a hung
 * engine.
 */
const healthTimeoutMs = 5_000
/**
 * Timeout of a health check that follows a slow check. Together with the first timeout, it ends
 * before the 30 s after which the tasks of the node are replaced.
 */
const slowHealthTimeoutMs = 20_000
const maxJsonLineLength = 1024 * 1024

/** Gives each Docker API call a timeout, and converts dockerode's errors to `EngineFault`s. */
export class DockerCalls {
  readonly docker: Docker
  readonly #clock: Clock
  #isSlow = false

  constructor(docker: Docker, clock: Clock) {
    this.docker = docker
    this.#clock = clock
  }

  /**
   * Runs a call with a timeout.
   *
   * @throws MeshError `engine/unreachable` on a timeout; otherwise as `toEngineFault`.
   */
  async run<T>(
    action: (signal: AbortSignal) => Promise<T>,
    timeoutMs: number = callTimeoutMs,
  ): Promise<T> {
    using limit = deadline(this.#clock, timeoutMs, undefined, () =>
      engineFault('engine/unreachable', `no response within ${timeoutMs / 1000} s`),
    )
    return await this.runUntil(limit.signal, action)
  }

  /**
   * Runs a health check. After one that was slow the next gets more time, so that an engine on an
   * overloaded machine is not taken for a hung one.
   *
   * @throws As `run`.
   */
  async checkHealth<T>(action: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const startedMs = this.#clock.monotonicMs()
    try {
      return await this.run(action, this.#isSlow ? slowHealthTimeoutMs : healthTimeoutMs)
    } finally {
      this.#isSlow = this.#clock.monotonicMs() - startedMs >= healthTimeoutMs / 2
    }
  }

  /** Runs a call without a timeout. Rejects with the reason of `signal` if that aborts first. */
  runUntil<T>(signal: AbortSignal, action: (signal: AbortSignal) => Promise<T>): Promise<T> {
    return untilAborted(signal, action).catch((error: unknown) => {
      throw toEngineFault(error)
    })
  }

  /** Like `run`, but returns null for status 404. */
  async find<T>(
    action: (signal: AbortSignal) => Promise<T>,
    timeoutMs?: number,
  ): Promise<T | null> {
    try {
      return await this.run(action, timeoutMs)
    } catch (error) {
      if (isEngineFault(error) && error.fault.code === 'engine/no-such-container') return null
      throw error
    }
  }

  listContainers(options: Docker.ContainerListOptions = {}): Promise<Docker.ContainerInfo[]> {
    return this.run((abortSignal) => this.docker.listContainers({ ...options, abortSignal }))
  }

  listNetworks(options: Docker.NetworkListOptions = {}): Promise<Docker.NetworkInspectInfo[]> {
    return this.run((abortSignal) => this.docker.listNetworks({ ...options, abortSignal }))
  }

  /** Inspects a container. Returns null if the engine has no such container. */
  inspectContainer(
    idOrName: string,
    timeoutMs?: number,
  ): Promise<Docker.ContainerInspectInfo | null> {
    return this.find(
      (abortSignal) => this.docker.getContainer(idOrName).inspect({ abortSignal }),
      timeoutMs,
    )
  }

  /** Removes a container with its anonymous volumes, also while it runs. It may be gone already. */
  async removeContainer(id: string): Promise<void> {
    const container = this.docker.getContainer(id)
    await this.find((abortSignal) => container.remove({ force: true, v: true, abortSignal }))
  }
}

/**
 * Matches the prefix that dockerode puts before the engine's error message. For a streaming
 * request, it keeps the message nowhere else.
 */
const modemPrefix = /^\(HTTP code \d+\) .*? - /

/**
 * Converts an error of dockerode: status 404 to `engine/no-such-container`, any other status to
 * `engine/refused`, and no status to `engine/unreachable`.
 */
export function toEngineFault(error: unknown): Error {
  if (isEngineFault(error)) return error
  if (!(error instanceof Error)) return engineFault('engine/refused', String(error))
  const { statusCode, json } = error as Error & { statusCode?: number; json?: unknown }
  if (statusCode === undefined) {
    const { text: reason, remedy } = toNodeError(error)
    return new MeshError(
      { code: 'engine/unreachable', reason, ...advise(remedy) },
      { cause: error },
    )
  }
  const reason = asData(messageIn(json) ?? error.message.replace(modemPrefix, '').trim())
  if (statusCode === 404) return engineFault('engine/no-such-container', reason, error)
  return new MeshError(
    { code: 'engine/refused', ...explainRefusal(hideQuotedSpec(reason)) },
    { cause: error },
  )
}

/** Adds the cause and a hint if iptables chains are missing. The engine creates them only when it starts. */
function explainRefusal(reason: string): Pick<Fault, 'reason' | 'hint' | 'remedy'> {
  if (!/iptables.*DOCKER.*(?:No chain\/target\/match|does not exist)/s.test(reason)) {
    return { reason }
  }
  const cause = "the engine's iptables chains are missing, as after nft flush ruleset"
  return {
    reason: `${cause}: ${reason.replaceAll(/\s+/g, ' ')}`,
    ...advise(hostRemedies.restartEngine),
  }
}

/** Returns the HTTP status behind a fault of `DockerCalls`, if the engine responded. */
export const httpStatusOf = (error: unknown): number | undefined =>
  isEngineFault(error)
    ? (error.cause as { statusCode?: number } | undefined)?.statusCode
    : undefined

function messageIn(json: unknown): string | null {
  if (typeof json !== 'object' || json === null || !('message' in json)) return null
  return String(json.message)
}

/**
 * Parses a response of newline-delimited JSON objects, such as Docker's events and pull progress.
 *
 * @throws MeshError `engine/refused` if a line is not JSON or exceeds 1 MiB; errors of the stream.
 */
export async function* readJsonLines(
  stream: NodeJS.ReadableStream,
): AsyncGenerator<Readonly<Record<string, unknown>>> {
  const lines = split({ maxLength: maxJsonLineLength })
  try {
    // `pipeline` passes an error on to `lines`, and closes the response if the reader leaves early.
    for await (const line of pipeline(stream, lines, () => {}) as AsyncIterable<string>) {
      if (line.trim() !== '') yield parseObject(line)
    }
  } catch (error) {
    // split2 sets `overflow` when a line exceeds `maxLength`.
    const isOverlong = 'overflow' in lines && lines.overflow === true
    throw isOverlong ? engineFault('engine/refused', 'the engine sent an overlong line') : error
  }
}

function parseObject(line: string): Readonly<Record<string, unknown>> {
  try {
    const value: unknown = JSON.parse(line)
    return typeof value === 'object' && value !== null ? { ...value } : {}
  } catch (cause) {
    throw engineFault('engine/refused', 'the engine sent a line that is not JSON', cause)
  }
}
