import { request } from 'node:http'
import { text } from 'node:stream/consumers'
import type { ApiNode, ApiService, ApiTask } from '#model/responses/objects.ts'
import type { NodeSpec, ServiceSpec } from '#model/docker.ts'

/** A minimal Engine API client on a unix socket, so that Swarm and meshd get identical requests. */
export class SwarmApi {
  readonly #socketPath: string
  readonly #prefix: string

  /** @param version - By default that of Docker 20.10, which meshd also serves. */
  constructor(socketPath: string, version = '1.41') {
    this.#prefix = `/v${version}`
    this.#socketPath = socketPath
  }

  async createService(spec: ServiceSpec): Promise<void> {
    await this.call('POST', '/services/create', spec)
  }

  service(name: string): Promise<ApiService> {
    return this.#get(`/services/${name}`)
  }

  async updateService(service: ApiService, spec: ServiceSpec): Promise<void> {
    await this.call('POST', `/services/${service.ID}/update?version=${service.Version.Index}`, spec)
  }

  async rollBackService({ ID, Version, Spec }: ApiService): Promise<void> {
    const query = `version=${Version.Index}&rollback=previous`
    await this.call('POST', `/services/${ID}/update?${query}`, Spec)
  }

  async removeService(name: string): Promise<void> {
    await this.call('DELETE', `/services/${name}`)
  }

  tasksOf(service: string): Promise<readonly ApiTask[]> {
    const filters = encodeURIComponent(JSON.stringify({ service: [service] }))
    return this.#get(`/tasks?filters=${filters}`)
  }

  nodes(): Promise<readonly ApiNode[]> {
    return this.#get('/nodes')
  }

  async updateNode({ ID, Version }: ApiNode, spec: NodeSpec): Promise<void> {
    await this.call('POST', `/nodes/${ID}/update?version=${Version.Index}`, spec)
  }

  /** Resolves to the response body. Rejects with that body if the status is 300 or higher. */
  call(method: string, path: string, body?: object): Promise<string> {
    const sent = Buffer.from(body === undefined ? '' : JSON.stringify(body))
    const headers = { 'Content-Type': 'application/json', 'Content-Length': sent.length }
    const options = { socketPath: this.#socketPath, path: this.#prefix + path, method, headers }
    return new Promise((resolve, reject) => {
      const call = request({ ...options, agent: false, timeout: 30_000 }, (response) => {
        text(response).then((body) => {
          if ((response.statusCode ?? 0) < 300) resolve(body)
          else reject(new Error(`${method} ${path}: ${body}`))
        }, reject)
      })
      call.once('timeout', () => call.destroy(new Error(`${method} ${path}: timed out`)))
      call.once('error', reject)
      call.end(sent)
    })
  }

  async #get<T>(path: string): Promise<T> {
    return JSON.parse(await this.call('GET', path)) as T
  }
}
