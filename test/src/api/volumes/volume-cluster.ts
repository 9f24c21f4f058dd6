// The API of three managers, each with an engine that has only volumes and containers.
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer, type Server } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { NodeId } from '#mesh/base/ids.ts'
import type { VolumeRecord } from '#model/observed.ts'
import { createVolume, volumesOf, type Volume } from '#model/volumes/volume.ts'
import { EngineAgent } from '#node/containers/docker/engine-agent.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl, type MeshctlResult } from '#test/support/fakes/fake-io.ts'
import { dockerAt } from '../fake-engine-api.ts'

interface EngineVolume {
  /** Its removal fails with the status 500. */
  readonly isBusy?: true
  readonly Labels?: Readonly<Record<string, string>>
  readonly Options?: Readonly<Record<string, string>>
}

interface EngineContainer {
  readonly volume: string
  readonly State: 'running' | 'exited'
  readonly Labels?: Readonly<Record<string, string>>
}

/** What one engine has, by name. */
interface EngineContent {
  /** The data root. It exists only once a test creates it. */
  readonly root: string
  readonly volumes: Map<string, EngineVolume>
  readonly containers: Map<string, EngineContainer>
  /** `METHOD PATH` of each request so far. */
  readonly requests: string[]
}

function respond({ root, volumes, containers }: EngineContent, route: string): [number, unknown?] {
  const [, kind, name = ''] = /^DELETE \/(volumes|containers)\/(.+)/.exec(route) ?? []
  const isUsed = (volume: string) => [...containers.values()].some((it) => it.volume === volume)
  if (kind === 'containers') return [containers.delete(name) ? 204 : 404]
  if (kind === 'volumes' && volumes.get(name)?.isBusy) return [500, { message: 'busy' }]
  if (kind === 'volumes') return [isUsed(name) ? 409 : volumes.delete(name) ? 204 : 404]
  if (route === 'GET /containers/json') {
    return [200, [...containers].map(([Id, it]) => ({ ...it, Id, Names: [`/${Id}`] }))]
  }
  if (route === 'POST /volumes/prune') return [200, { VolumesDeleted: ['by the engine'] }]
  const Volumes = [...volumes]
    .filter(([Name]) => !isUsed(Name))
    .map(([Name, it]) => ({ ...it, Name, Driver: 'local', UsageData: { Size: 100 } }))
  return [200, { Volumes, MinAPIVersion: '1.24', DockerRootDir: root }]
}

/** Requests go to n1. All nodes are named by their index: 0 is n1. */
export class VolumeCluster implements AsyncDisposable {
  readonly engines: EngineContent[] = []
  readonly #apis: ApiServer[] = []
  readonly #resources = new AsyncDisposableStack()
  #volumeCount = 0

  static async start(): Promise<VolumeCluster> {
    const cluster = new VolumeCluster()
    const directory = await mkdtemp(join(tmpdir(), 'mesh-volumes-'))
    cluster.#resources.defer(() => rm(directory, { recursive: true }))
    for (const name of ['n1', 'n2', 'n3']) await cluster.#addNode(join(directory, name))
    cluster.api.mesh.useDocker()
    return cluster
  }

  get api(): ApiServer {
    return this.#apis[0] as ApiServer
  }

  id(at: number): NodeId {
    return this.api.mesh.nodeIds[at] as NodeId
  }

  /** The bodies of the catalog's volumes. */
  get bodies(): Volume[] {
    return volumesOf(this.api.mesh.view().catalog).map(({ body }) => body)
  }

  /** The names of the volumes on each engine. */
  get names(): string[][] {
    return this.engines.map(({ volumes }) => [...volumes.keys()])
  }

  meshctl(...args: string[]): Promise<MeshctlResult> {
    return meshctl(this.api.socketPath, args)
  }

  /** Creates a service that mounts a volume at `/data`. */
  createService(name: string, source: string, ...flags: string[]): Promise<MeshctlResult> {
    const mount = ['--mount', `source=${source},target=/data`]
    const common = ['--detach', '--no-resolve-image', '--name', name]
    return this.meshctl('service', 'create', ...common, ...mount, ...flags, 'img')
  }

  /** Puts a volume with data on an engine, and lets its node report it. */
  addCopy(at: number, name: string, record: Partial<VolumeRecord> = {}): void {
    this.engines[at]?.volumes.set(name, {})
    const records = this.api.mesh.volumes.getOrInsert(this.id(at), new Map())
    records.set(name, { exists: true, hasData: true, sizeBytes: 2048, ...record })
  }

  /** Adds a kept volume with its data, and returns its id. */
  addHome(at: number, Name: string, Services: readonly string[] = []): string {
    const id = `volume${++this.#volumeCount}`.padEnd(25, '0')
    this.api.mesh.apply([createVolume(id, { Name, Home: this.id(at), Epoch: 1, Services })])
    this.addCopy(at, Name, { marker: { id, epoch: 1 } })
    return id
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#resources.disposeAsync()
  }

  async #addNode(socketPath: string): Promise<void> {
    const content: EngineContent = {
      root: `${socketPath}.root`,
      volumes: new Map(),
      containers: new Map(),
      requests: [],
    }
    this.engines.push(content)
    const server: Server = createServer((req, res) => {
      const path = req.url?.replace(/^\/v[\d.]+\/|^\//, '/').replace(/\?.*/, '')
      const route = `${req.method} ${path}`
      content.requests.push(route)
      const [status, body] = respond(content, route)
      res.writeHead(status, { 'api-version': '1.51' }).end(JSON.stringify(body))
    })
    await once(server.listen(socketPath), 'listening')
    this.#resources.defer(() => server.close().closeAllConnections())
    const dialStream = (node: NodeId) => {
      const peer = this.#apis[this.api.mesh.nodeIds.indexOf(node)] as ApiServer
      return { target: 'http://peer', agent: new EngineAgent(peer.socketPath) }
    }
    this.#apis.push(
      this.#resources.use(
        await startApi({ engine: dockerAt(socketPath), dialStream, dialApi: dialStream }),
      ),
    )
  }
}
