// The Swarm, through the Docker host of one of its managers.
import { quote } from '#mesh/base/mesh-error.ts'
import type { NetworkSpec, ServiceSpec } from '#model/docker.ts'
import { isJob } from '#model/jobs/job.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { ApiData, ApiNetwork, ApiNode, ApiService, ApiTask } from '#model/responses/objects.ts'
import type { ApiInfo } from '#model/responses/system.ts'
import { nullIfNotFound, retryOutOfSequence } from '../../api-client/client-error.ts'
import { parseDaemonAddress } from '../../api-client/daemon-address.ts'
import { HttpClient } from '../../api-client/http-client.ts'
import { openEngine } from '../edge-import/find-traefik.ts'
import { nullIfTransient, pollUntil } from '../rollout/wait.ts'
import { CommandError, exitCodes, invalidValue, toCommandError } from '../session/command-error.ts'
import { readCredentials } from '../session/connection.ts'
import type { CliIo } from '../session/session.ts'
import { configCopyPrefix, markOf, outOfStack, unmarked } from '../swarm/import-mark.ts'

/**
 * The temporary service that reads secrets, and its network. A killed import leaves both, and the next
 * import removes them.
 */
const readerName = 'meshd-read-secrets'
const maxRemovalAttempts = 40
const removalRetryMs = 250

/** A network as Docker's API lists it. */
export type SwarmNetwork = ApiNetwork & Pick<NetworkSpec, 'ConfigFrom'>

/** What an import needs of a Swarm. */
export interface SwarmState {
  /** The id of the cluster. */
  readonly id: string | undefined
  readonly nodes: readonly ApiNode[]
  /** The networks of the Swarm scope, and any other network that a service uses. */
  readonly networks: readonly SwarmNetwork[]
  readonly secrets: readonly ApiData[]
  readonly configs: readonly ApiData[]
  /** The Swarm's services, except those of plugins, which have no container. */
  readonly services: readonly ApiService[]
  readonly tasks: readonly ApiTask[]
}

/** Reads and changes a Swarm, and waits for it. */
export class SwarmClient implements Disposable {
  readonly engine: HttpClient
  readonly #io: CliIo
  readonly #timeoutMs: number

  /**
   * Creates a client for the Docker host `host`, by default the engine that `docker` would use.
   *
   * @param timeoutMs - The limit of each wait.
   * @throws CommandError (usage) if the host is malformed.
   */
  constructor(io: CliIo, timeoutMs: number, host?: string, tlsDir?: string) {
    this.#io = io
    this.#timeoutMs = timeoutMs
    const defaults = { port: tlsDir === undefined ? 2375 : 2376, path: '/var/run/docker.sock' }
    const address = host === undefined ? undefined : parseDaemonAddress(host, defaults)
    if (address === null) throw invalidValue('--from', host ?? '', 'write it as ssh://user@host')
    const tls = tlsDir === undefined ? {} : { tls: readCredentials(tlsDir) }
    this.engine = address ? new HttpClient([{ ...address, ...tls }]) : openEngine(io)
  }

  get<T>(path: string): Promise<T> {
    return this.engine.call({ method: 'GET', path, isUnversioned: true })
  }

  post<T>(path: string, body?: unknown, query = {}): Promise<T> {
    return this.engine.call({ method: 'POST', path, body, query, isUnversioned: true })
  }

  /**
   * Reads the Swarm's nodes, networks, services, secrets, configs and tasks.
   *
   * @throws CommandError if the engine cannot be reached, or is not a manager.
   */
  async read(): Promise<SwarmState> {
    const nodes = await this.get<ApiNode[]>('/nodes').catch((error: unknown) => {
      const { exitCode, text } = toCommandError(error)
      const hint = 'run this on a manager of the Swarm, or name its Docker host with --from'
      throw new CommandError(exitCode, {
        what: 'cannot read the Swarm',
        why: text.why || text.what,
        hint,
      })
    })

    const services = (await this.get<ApiService[]>('/services'))
      .filter(({ Spec }) => 'ContainerSpec' in Spec.TaskTemplate && Spec.Name !== readerName)
      .sort((left, right) => left.Spec.Name.localeCompare(right.Spec.Name))

    const networks = (await this.get<SwarmNetwork[]>('/networks')).filter(
      (it) => it.Scope === 'swarm' && it.Name !== readerName,
    )
    // The Swarm's own ids of `host` and `bridge` are not in the list.
    const used = new Set(services.flatMap(({ Spec }) => networksOf(Spec)))
    for (const Id of used.difference(new Set(networks.map((it) => it.Id)))) {
      networks.push({ ...(await this.get<SwarmNetwork>(`/networks/${Id}`)), Id })
    }

    const secrets = await this.get<ApiData[]>('/secrets')
    const configs = (await this.get<ApiData[]>('/configs')).filter(
      ({ Spec }) => !Spec.Name.startsWith(configCopyPrefix),
    )
    const id = (await this.get<ApiInfo>('/info')).Swarm.Cluster?.ID
    return { id, nodes, networks, services, secrets, configs, tasks: await this.get('/tasks') }
  }

  tasksOf(serviceId: string): Promise<ApiTask[]> {
    const query = { filters: JSON.stringify({ service: [serviceId] }) }
    return this.engine.call({ method: 'GET', path: '/tasks', query, isUnversioned: true })
  }

  /** Replaces a spec, unless `change` returns undefined. It applies only to the version that `change` saw. */
  update(id: string, change: (current: ApiService) => ServiceSpec | undefined): Promise<void> {
    return retryOutOfSequence(async () => {
      const current = await this.get<ApiService>(`/services/${id}`)
      const spec = change(current)
      if (spec) await this.post(`/services/${id}/update`, spec, { version: current.Version.Index })
    })
  }

  /**
   * Takes a service that has ended out of its stack, or puts it back, so that a mistaken deploy does
   * not run it in the Swarm. A job stays as it is, because any update runs a job again.
   */
  setProtected(id: string, isProtected: boolean): Promise<void> {
    return this.update(id, (current) => {
      if (isJob(current.Spec.Mode) || markOf(current)) return undefined
      const spec = isProtected ? outOfStack(current.Spec) : unmarked(current).Spec
      return jsonEqual(spec, current.Spec) ? undefined : spec
    })
  }

  /**
   * Gives a service its own spec again. A second, equal update replaces the previous spec, to which
   * `docker service rollback` would return.
   */
  async restore(id: string, change: (current: ApiService) => ServiceSpec): Promise<void> {
    await this.update(id, change)
    await this.update(id, ({ Spec }) => Spec)
  }

  /**
   * Polls until `findObstacles` returns none.
   *
   * @param what - The error after the timeout, whose reason is the last obstacles.
   * @throws CommandError if the wait times out or is interrupted.
   */
  async wait(
    what: string,
    findObstacles: () => Promise<readonly string[]>,
    extraMs = 0,
  ): Promise<void> {
    const endMs = this.#io.nowMs() + this.#timeoutMs + extraMs
    const hasEnded = await pollUntil(this.#io, async () => {
      const obstacles = (await findObstacles().catch(nullIfTransient)) ?? ['no manager responds']
      if (obstacles.length === 0 || this.#io.nowMs() < endMs) return obstacles.length === 0
      throw new CommandError(exitCodes.notConverged, { what, why: obstacles.join('; ') })
    })
    if (!hasEnded) await this.pause(0)
  }

  /**
   * Sleeps for `ms`.
   *
   * @throws CommandError if the operator has interrupted the command.
   */
  async pause(ms: number): Promise<void> {
    await this.#io.sleep(ms)
    if (this.#io.watchInterrupt().aborted) {
      throw new CommandError(exitCodes.interrupted, { what: 'the move was interrupted' })
    }
  }

  /**
   * Returns the values of secrets in base64. Swarm reveals a secret only to a task, so a temporary service
   * gets them on this manager. They are read by `exec`, whose output reaches no log.
   */
  async readSecrets(secrets: readonly ApiData[], Image: string): Promise<Map<string, string>> {
    await this.#removeReader()
    try {
      const { ID } = await this.#createReader(secrets, Image)
      let container: string | undefined
      await this.wait("cannot read the Swarm's secrets", async () => {
        const { State, Err, ContainerStatus } = (await this.tasksOf(ID))[0]?.Status ?? {}
        if (Err) throw new Error(`cannot read the Swarm's secrets with ${Image}: ${quote(Err)}`)
        container = ContainerStatus?.ContainerID
        return State === 'running' ? [] : ['the task that reads them does not start']
      })

      const values = new Map<string, string>()
      for (const secret of secrets) {
        // With a terminal, the response is the bare output, which is a JSON string.
        const script = `v=$(base64 /run/secrets/${secret.ID} 2>/dev/null) && printf %s '"' $v '"'`
        const exec = { Cmd: ['sh', '-c', script], AttachStdout: true, Tty: true }
        const { Id } = await this.post<{ Id: string }>(`/containers/${container}/exec`, exec)
        const value = await this.post<string | null>(`/exec/${Id}/start`, { Tty: true })
        if (!value) throw new Error(`cannot read secret ${secret.Spec.Name}: ${Image} lacks base64`)
        values.set(secret.ID, value)
      }
      return values
    } finally {
      await this.#removeReader()
    }
  }

  /**
   * Creates the service that gets the secrets, without a way to send them anywhere. A Swarm has no
   * network `none`, so the task is alone on an internal overlay.
   */
  async #createReader(secrets: readonly ApiData[], Image: string): Promise<ApiService> {
    const { NodeID } = (await this.get<{ Swarm: { NodeID: string } }>('/info')).Swarm
    const Secrets = secrets.map(({ ID, Spec }) => ({
      SecretID: ID,
      SecretName: Spec.Name,
      File: { Name: ID, UID: '0', GID: '0', Mode: 0o400 },
    }))
    const process = { Command: ['sleep', '300'], User: '0', StopSignal: 'SIGKILL' }
    // Before 26.0, the engine forwards the queries of an internal network to the host's resolver.
    const DNSConfig = { Nameservers: ['192.0.2.1'] }

    const network = { Name: readerName, Driver: 'overlay', Internal: true }
    const { Id } = await this.post<{ Id: string }>('/networks/create', network)
    return this.post('/services/create', {
      Name: readerName,
      TaskTemplate: {
        ContainerSpec: { Image, Secrets, DNSConfig, Healthcheck: { Test: ['NONE'] }, ...process },
        Networks: [{ Target: Id }],
        Placement: { Constraints: [`node.id==${NodeID}`] },
        RestartPolicy: { Condition: 'none' },
      },
      EndpointSpec: { Mode: 'dnsrr' },
    })
  }

  /** Removes the reader of secrets, and waits a while for its network, which lasts as long as its task. */
  async #removeReader(): Promise<void> {
    const remove = (kind: string) =>
      this.engine.call({ method: 'DELETE', path: `/${kind}/${readerName}`, isUnversioned: true })
    await remove('services').catch(nullIfNotFound)

    for (let attempt = 0; attempt < maxRemovalAttempts; attempt++) {
      if ((await this.get(`/networks/${readerName}`).catch(nullIfNotFound)) === null) return
      await remove('networks').catch(() => null)
      await this.#io.sleep(removalRetryMs)
    }
  }

  [Symbol.dispose](): void {
    this.engine[Symbol.dispose]()
  }
}

/** The host name in lower case, by which a machine is the same on both sides. */
export const hostOf = ({ Description }: ApiNode): string => Description.Hostname.toLowerCase()

/**
 * Returns the lower-case host name of the node with this id, or undefined if the node was removed.
 */
export const hostnameOf = (nodes: readonly ApiNode[], id?: string): string | undefined =>
  nodes.filter(({ ID }) => ID === id).map(hostOf)[0]

/** Whether a node of either side is up. */
export const isReady = ({ Status }: ApiNode): boolean => Status.State === 'ready'

type Attachments = NonNullable<ServiceSpec['TaskTemplate']['Networks']>

/** Returns a service's network attachments. Old clients stored them beside the task template. */
export const attachmentsOf = (
  spec: ServiceSpec & { readonly Networks?: Attachments },
): Attachments => spec.TaskTemplate.Networks ?? spec.Networks ?? []

/** The ids of a service's networks. */
export const networksOf = (spec: ServiceSpec): string[] =>
  attachmentsOf(spec).map(({ Target }) => Target)
