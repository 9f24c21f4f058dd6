import type Docker from 'dockerode'
import type { Mount } from '#model/container-spec.ts'
import type { EngineVolume, EngineVolumes } from '../engine-volumes.ts'
import type { DockerCalls } from './calls.ts'

const anonymousName = /^[0-9a-f]{64}$/

/** The volumes of a Docker engine. */
export class DockerVolumes implements EngineVolumes {
  readonly #docker: Docker
  readonly #calls: DockerCalls
  readonly #listeners = new Set<(name: string) => void>()
  #dataRoot: string | null = null

  constructor(docker: Docker, calls: DockerCalls) {
    this.#docker = docker
    this.#calls = calls
  }

  async dataRoot(): Promise<string> {
    const info = () => this.#docker.info() as Promise<{ readonly DockerRootDir?: string }>
    return (this.#dataRoot ??= (await this.#calls.run(info)).DockerRootDir ?? '/var/lib/docker')
  }

  /** Takes the data root from the engine's latest description, because a restart can change it. */
  setDataRoot(path: string | undefined): void {
    this.#dataRoot = path ?? null
  }

  async list(): Promise<readonly string[]> {
    const filters = { driver: ['local'] }
    const { Volumes } = await this.#calls.run((abortSignal) =>
      this.#docker.listVolumes({ filters, abortSignal }),
    )
    return (Volumes ?? []).map(({ Name }) => Name).filter((name) => !anonymousName.test(name))
  }

  async inspect(name: string): Promise<EngineVolume | null> {
    const info = await this.#calls.find(() =>
      this.#docker.getVolume(encodeURIComponent(name)).inspect(),
    )
    return info && { driver: info.Driver, options: info.Options ?? {} }
  }

  async create({
    Source: Name,
    VolumeOptions: { Labels, DriverConfig } = {},
  }: Mount): Promise<void> {
    const options = { Name, Labels, DriverOpts: DriverConfig?.Options }
    await this.#calls.run((abortSignal) => this.#docker.createVolume({ ...options, abortSignal }))
  }

  async isInUse(name: string): Promise<boolean> {
    const filters = { volume: [name] }
    const running = await this.#calls.run((abortSignal) =>
      this.#docker.listContainers({ filters, abortSignal }),
    )
    return running.length > 0
  }

  watch(listener: (name: string) => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  /** Passes on an event of the engine. */
  notify(name: string): void {
    if (!anonymousName.test(name)) for (const listener of this.#listeners) listener(name)
  }
}
