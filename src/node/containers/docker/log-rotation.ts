// Limits the logs of tasks. The driver `json-file`, the engine's default, has no limit of its own.
import { SerialQueue } from '#mesh/base/fifo.ts'
import type { Log } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { Driver } from '#model/container-spec.ts'
import type { DockerCalls } from './calls.ts'
import { isUnreachable } from '../engine-fault.ts'

const jsonFile = 'json-file'
const defaultLimits = { 'max-size': '20m', 'max-file': '5' }

/**
 * Adds limits to a service's log driver if it comes to `json-file` without a `max-size`.
 *
 * @param engine - The engine's default driver. Its options apply to a service with the same driver.
 */
export function withLogLimits(service: Driver | null, engine: Driver): Driver | null {
  if ((service?.Name || engine.Name) !== jsonFile) return service
  const Options = { ...(engine.Name === jsonFile && engine.Options), ...service?.Options }
  if ('max-size' in Options) return service
  return { Name: jsonFile, Options: { ...defaultLimits, ...Options } }
}

/**
 * Applies `withLogLimits` with the defaults of a Docker engine. Its API shows those only on a
 * container, so one is created without settings, inspected and removed. It is never started.
 */
export class LogRotation {
  readonly #calls: DockerCalls
  readonly #log: Log
  readonly #name: string
  /**
   * Runs the reads of the engine's defaults one at a time. A read that began before a `reset` may
   * still use the container's name.
   */
  readonly #reads = new SerialQueue()
  #defaults: Promise<Driver> | null = null

  constructor(node: string, calls: DockerCalls, log: Log) {
    this.#calls = calls
    this.#log = log
    this.#name = `meshd-${node.slice(0, 12)}-log-defaults`
  }

  /**
   * Forgets the engine's log defaults. Call it when the engine may have restarted with other
   * settings.
   */
  reset(): void {
    this.#defaults = null
  }

  /**
   * Returns the log driver for a task whose image the engine has.
   *
   * @throws MeshError `engine/unreachable`.
   */
  async driverFor(task: { image: string; logDriver: Driver | null }): Promise<Driver | null> {
    const { image, logDriver } = task
    // These are the engine's defaults that would add the most.
    if (withLogLimits(logDriver, { Name: jsonFile }) === logDriver) return logDriver
    try {
      this.#defaults ??= this.#reads.run(() => this.#readDefaults(image))
      return withLogLimits(logDriver, await this.#defaults)
    } catch (error) {
      this.reset()
      if (isUnreachable(error)) throw error
      this.#log.warn({ reason: describeFault(error) }, "cannot read the engine's log settings")
      return logDriver
    }
  }

  async #readDefaults(Image: string): Promise<Driver> {
    const container = this.#calls.docker.getContainer(this.#name)
    const remove = () => this.#calls.find(() => container.remove({ v: true }))
    // A daemon that was killed may have left it.
    await remove()
    const options = { name: this.#name, Image, Cmd: ['none'], HostConfig: { NetworkMode: 'none' } }
    await this.#calls.run(() => this.#calls.docker.createContainer(options), 120_000)
    try {
      const { HostConfig } = await this.#calls.run(() => container.inspect())
      const { Type = '', Config } = HostConfig.LogConfig ?? {}
      return { Name: Type, Options: { ...(Config as Driver['Options']) } }
    } finally {
      await remove()
    }
  }
}
