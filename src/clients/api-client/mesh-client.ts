import { pipeline, Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import split from 'split2'
import type { EdgeSettings } from '#model/edge/settings.ts'
import { LogFrameDecoder, type LogFrame } from '#model/formats/log-frames.ts'
import type { CertificateReport } from '#model/certificates/certificate-report.ts'
import type { ClusterStats } from '#model/stats/stats-api.ts'
import type { NodeLabels } from '#model/cluster/node-preset.ts'
import type { NodeSpec, ServiceSpec, NetworkSpec } from '#model/docker.ts'
import type { DataKind, DataSpec } from '#model/secrets/data-object.ts'
import { AccessClient } from './access-client.ts'
import { AddressClient } from './address-client.ts'
import { BackupClient } from './backup-client.ts'
import type { DaemonAddress } from './daemon-address.ts'
import { DoctorClient } from './doctor-client.ts'
import { HttpClient } from './http-client.ts'
import { ImageClient } from './image-client.ts'
import { NotifyClient } from './notify-client.ts'
import { RecoveryClient } from './recovery-client.ts'
import { TrafficClient } from './traffic-client.ts'
import { VolumeClient } from './volume-client.ts'
import type {
  AddedCertificate,
  ApiExplanation,
  ApiIngress,
  ApiRouter,
  EdgeResult,
  KeptSnapshots,
  NodePresets,
  NodePruneReport,
  PutDataResult,
  RenewalResult,
  RestoreResult,
} from '#model/responses/extensions.ts'
import type {
  ApiData,
  ApiNetwork,
  ApiNode,
  ApiService,
  ApiSwarm,
  ApiTask,
  ApiUnlockKey,
  CreateResult,
  CreatedNetwork,
  PrunedNetworks,
  WriteResult,
} from '#model/responses/objects.ts'
import type { ApiEvent, ApiInfo, ApiVersion, ImageDistribution } from '#model/responses/system.ts'
import type {
  ConnectOptions,
  EdgeChange,
  EventOptions,
  ListFilters,
  LogOptions,
  LogSubject,
  NetworkCreateBody,
  NewCertificate,
  PutDataOptions,
} from './requests.ts'

/** Entering and leaving a cluster wait for tasks and connections to drain. */
const slowCall = { timeoutMs: 180_000 }

/**
 * A typed client for the Swarm part of the Docker Engine API and for meshd's extensions. Every
 * method rejects with `ClientError`.
 */
export class MeshClient implements Disposable {
  readonly #http: HttpClient

  /** @param addresses - They are tried in order. */
  constructor(...addresses: readonly DaemonAddress[]) {
    this.#http = new HttpClient(addresses)
  }

  /** The transport, for callers that are loaded on demand or that pass responses on unread. */
  get http(): HttpClient {
    return this.#http
  }

  get access(): AccessClient {
    return new AccessClient(this.#http)
  }

  get addresses(): AddressClient {
    return new AddressClient(this.#http)
  }

  get backups(): BackupClient {
    return new BackupClient(this.#http)
  }

  get doctor(): DoctorClient {
    return new DoctorClient(this.#http)
  }

  get images(): ImageClient {
    return new ImageClient(this.#http)
  }

  get notifications(): NotifyClient {
    return new NotifyClient(this.#http)
  }

  get recovery(): RecoveryClient {
    return new RecoveryClient(this.#http)
  }

  get volumes(): VolumeClient {
    return new VolumeClient(this.#http)
  }

  get traffic(): TrafficClient {
    return new TrafficClient(this.#http)
  }

  version(): Promise<ApiVersion> {
    return this.#http.call({ method: 'GET', path: '/version' })
  }

  info(): Promise<ApiInfo> {
    return this.#http.call({ method: 'GET', path: '/info' })
  }

  nodes(filters: ListFilters = {}): Promise<ApiNode[]> {
    return this.#http.call({ method: 'GET', path: '/nodes', query: filterQuery(filters) })
  }

  /** @param reference - An id, a name, an id prefix, or `self`. */
  node(reference: string): Promise<ApiNode> {
    return this.#http.call({ method: 'GET', path: `/nodes/${encodeURIComponent(reference)}` })
  }

  async updateNode(id: string, version: number, spec: NodeSpec): Promise<WriteResult> {
    const query = { version: String(version) }
    const call = { method: 'POST', path: `/nodes/${id}/update`, query, body: spec } as const
    return (await this.#http.call<WriteResult | null>(call)) ?? { Warnings: [] }
  }

  async removeNode(reference: string, isForced: boolean): Promise<WriteResult> {
    const path = `/nodes/${encodeURIComponent(reference)}`
    const query = { force: flag(isForced) }
    return (
      (await this.#http.call<WriteResult | null>({ method: 'DELETE', path, query })) ?? {
        Warnings: [],
      }
    )
  }

  /** Removes unused images and the containers of ended tasks. A node may take 10 minutes. */
  pruneNodes(isDryRun: boolean): Promise<NodePruneReport[]> {
    const query = { 'dry-run': flag(isDryRun) }
    return this.#http.call({ method: 'POST', path: '/mesh/prune', query, timeoutMs: 11 * 60_000 })
  }

  /** Returns the labels that nodes get when they join, by host name in lower case. */
  nodePresets(): Promise<NodePresets> {
    return this.#http.call({ method: 'GET', path: '/mesh/node-presets' })
  }

  async putNodePreset(hostname: string, Labels: NodeLabels): Promise<void> {
    const path = `/mesh/node-presets/${encodeURIComponent(hostname)}`
    await this.#http.call({ method: 'POST', path, body: { Labels } })
  }

  swarm(): Promise<ApiSwarm> {
    return this.#http.call({ method: 'GET', path: '/swarm' })
  }

  /** Creates a cluster from Docker's `InitRequest`, and returns the id of the connected node. */
  initSwarm(request: object): Promise<string> {
    return this.#http.call({ method: 'POST', path: '/swarm/init', body: request, ...slowCall })
  }

  /** Makes the connected node join a cluster, with Docker's `JoinRequest`. */
  async joinSwarm(request: object): Promise<void> {
    await this.#http.call({ method: 'POST', path: '/swarm/join', body: request, ...slowCall })
  }

  /** Makes the connected node leave the cluster. It returns once the node's tasks have stopped. */
  async leaveSwarm(isForced: boolean): Promise<void> {
    await this.#http.call({
      method: 'POST',
      path: '/swarm/leave',
      query: { force: flag(isForced) },
      ...slowCall,
    })
  }

  async rotateJoinToken(swarm: ApiSwarm, role: 'manager' | 'worker'): Promise<void> {
    const flag = role === 'manager' ? 'rotateManagerToken' : 'rotateWorkerToken'
    const query = { version: String(swarm.Version.Index), [flag]: 'true' }
    await this.#http.call({ method: 'POST', path: '/swarm/update', query, body: swarm.Spec })
  }

  /** `spec` must be complete: the one that was read, with the changes applied. Returns warnings. */
  async updateSwarm(swarm: ApiSwarm, spec: ApiSwarm['Spec']): Promise<readonly string[]> {
    const query = { version: String(swarm.Version.Index) }
    const call = { method: 'POST', path: '/swarm/update', query, body: spec } as const
    return (await this.#http.call<WriteResult | null>(call))?.Warnings ?? []
  }

  /** Returns '' while autolock is off. */
  async unlockKey(): Promise<string> {
    const path = '/swarm/unlockkey'
    return (await this.#http.call<ApiUnlockKey>({ method: 'GET', path })).UnlockKey
  }

  async rotateUnlockKey(swarm: ApiSwarm): Promise<void> {
    const query = { version: String(swarm.Version.Index), rotateManagerUnlockKey: 'true' }
    await this.#http.call({ method: 'POST', path: '/swarm/update', query, body: swarm.Spec })
  }

  /** Starts a rotation, which takes the cluster about 30 s. */
  async rotateGossipKey(): Promise<void> {
    await this.#http.call({ method: 'POST', path: '/mesh/gossip-key/rotate' })
  }

  /** Unlocks the connected manager only. */
  async unlock(key: string): Promise<void> {
    const body = { UnlockKey: key }
    await this.#http.call({ method: 'POST', path: '/swarm/unlock', body })
  }

  /** Downloads a backup of the catalog. It contains all secrets of the cluster. */
  async saveSnapshot(keptId?: string): Promise<Buffer> {
    const path =
      keptId === undefined ? '/mesh/snapshot' : `/mesh/snapshots/${encodeURIComponent(keptId)}`
    const { chunks } = await this.#http.stream({ method: 'GET', path })
    return buffer(chunks)
  }

  keptSnapshots(): Promise<KeptSnapshots> {
    return this.#http.call({ method: 'GET', path: '/mesh/snapshots' })
  }

  restoreSnapshot(file: Uint8Array, isForced: boolean): Promise<RestoreResult> {
    const query = { force: flag(isForced) }
    return this.#http.call({ method: 'POST', path: '/mesh/snapshot', query, file })
  }

  services(filters: ListFilters = {}): Promise<ApiService[]> {
    const query = { ...filterQuery(filters), status: 'true' }
    return this.#http.call({ method: 'GET', path: '/services', query })
  }

  service(reference: string, options: { insertDefaults?: boolean } = {}): Promise<ApiService> {
    const query = { insertDefaults: options.insertDefaults ? 'true' : undefined }
    const path = `/services/${encodeURIComponent(reference)}`
    return this.#http.call({ method: 'GET', path, query })
  }

  createService(
    spec: ServiceSpec,
    registryAuth: string | null = null,
    { isImported = false }: { readonly isImported?: boolean } = {},
  ): Promise<CreateResult & WriteResult> {
    const request = { path: '/services/create', ...(isImported && { query: { imported: '1' } }) }
    return this.#http.call({ method: 'POST', ...request, body: spec, registryAuth })
  }

  /** Makes the checks of a create or update, as if the other changes had been made, without a write. */
  async validateService(
    Spec: ServiceSpec,
    others: {
      readonly NewNetworks: readonly string[]
      readonly ChangedServices: readonly string[]
    },
  ): Promise<void> {
    const body = { Spec, ...others }
    await this.#http.call({ method: 'POST', path: '/mesh/services/validate', body })
  }

  /** Makes the checks for a new overlay network, without a write. */
  async validateNetwork(spec: NetworkSpec): Promise<void> {
    const body = { ...spec, Driver: 'overlay' }
    await this.#http.call({ method: 'POST', path: '/mesh/networks/validate', body })
  }

  /** Looks up an image's digest and platforms in its registry, through the daemon's engine. */
  distribution(image: string, registryAuth: string | null): Promise<ImageDistribution> {
    const path = `/distribution/${encodeURI(image)}/json`
    return this.#http.call({ method: 'GET', path, registryAuth })
  }

  updateService(
    id: string,
    version: number,
    change: {
      readonly spec: ServiceSpec
      readonly registryAuth?: string | null
      readonly isImported?: boolean
    },
  ): Promise<WriteResult> {
    const { spec: body, registryAuth = null, isImported } = change
    const query = { version: String(version), ...(isImported && { imported: '1' }) }
    const path = `/services/${id}/update`
    return this.#http.call({ method: 'POST', path, query, body, registryAuth })
  }

  /** Reverts to the previous spec. `spec` is the current one, which the API expects as the body. */
  rollBackService(id: string, version: number, spec: ServiceSpec): Promise<WriteResult> {
    const query = { version: String(version), rollback: 'previous' }
    return this.#http.call({ method: 'POST', path: `/services/${id}/update`, query, body: spec })
  }

  async removeService(reference: string): Promise<void> {
    const path = `/services/${encodeURIComponent(reference)}`
    await this.#http.call({ method: 'DELETE', path })
  }

  /** Replaces a service's registry credentials without updating the service. */
  async renewRegistryAuth(id: string, registryAuth: string): Promise<WriteResult> {
    const path = `/services/${id}/registry-auth`
    // Version 0.6 answers with an empty object.
    const result = await this.#http.call<Partial<WriteResult>>({
      method: 'POST',
      path,
      registryAuth,
    })
    return { Warnings: result.Warnings ?? null }
  }

  /** Starts a run of a job without changing its spec. */
  runJob(id: string): Promise<unknown> {
    return this.#http.call({ method: 'POST', path: `/services/${id}/run` })
  }

  /** Returns the reasons why tasks of the service are pending. */
  explain(id: string): Promise<ApiExplanation> {
    return this.#http.call({ method: 'GET', path: `/services/${id}/explanation` })
  }

  /** Lists the current version of each secret or config. */
  listData(kind: DataKind, filters: ListFilters = {}): Promise<ApiData[]> {
    return this.#http.call({ method: 'GET', path: `/${kind}s`, query: filterQuery(filters) })
  }

  /** @param reference - A name or an id prefix for the current version, or the id of any version. */
  data(kind: DataKind, reference: string): Promise<ApiData> {
    return this.#http.call({ method: 'GET', path: `/${kind}s/${encodeURIComponent(reference)}` })
  }

  createData(kind: DataKind, spec: DataSpec): Promise<CreateResult> {
    return this.#http.call({ method: 'POST', path: `/${kind}s/create`, body: spec })
  }

  /**
   * Creates a secret or config, or makes a new version of it if its data or template driver differs.
   * Services that use another version are updated. The labels are replaced by those of `spec`.
   */
  putData(kind: DataKind, spec: DataSpec, options: PutDataOptions = {}): Promise<PutDataResult> {
    const body = { Spec: spec, DryRun: options.isDryRun, SkipServices: options.skipServices }
    return this.#http.call({ method: 'POST', path: `/mesh/${kind}s/put`, body })
  }

  /** Removes a secret or config with all its versions. */
  async removeData(kind: DataKind, reference: string): Promise<void> {
    const path = `/${kind}s/${encodeURIComponent(reference)}`
    await this.#http.call({ method: 'DELETE', path })
  }

  tasks(filters: ListFilters = {}): Promise<ApiTask[]> {
    return this.#http.call({ method: 'GET', path: '/tasks', query: filterQuery(filters) })
  }

  task(reference: string): Promise<ApiTask> {
    return this.#http.call({ method: 'GET', path: `/tasks/${encodeURIComponent(reference)}` })
  }

  networks(filters: ListFilters = {}): Promise<ApiNetwork[]> {
    return this.#http.call({ method: 'GET', path: '/networks', query: filterQuery(filters) })
  }

  /** @param reference - An id, a name or an id prefix. */
  network(reference: string, options: { isVerbose?: boolean } = {}): Promise<ApiNetwork> {
    const query = { verbose: options.isVerbose ? 'true' : undefined }
    return this.#http.call({ method: 'GET', path: networkPath(reference), query })
  }

  createNetwork(network: NetworkCreateBody): Promise<CreatedNetwork> {
    // Before API 1.44, an engine allows two networks of one name unless this is set.
    const body = { ...network, CheckDuplicate: true }
    return this.#http.call({ method: 'POST', path: '/networks/create', body })
  }

  async removeNetwork(reference: string): Promise<void> {
    await this.#http.call({ method: 'DELETE', path: networkPath(reference) })
  }

  /** Removes the networks that are not in use, and returns their names. */
  async pruneNetworks(filters: ListFilters = {}): Promise<readonly string[]> {
    const call = { method: 'POST', path: '/networks/prune', query: filterQuery(filters) } as const
    return (await this.#http.call<PrunedNetworks>(call)).NetworksDeleted ?? []
  }

  /** Connects a stand-alone container of the connected node to a network. */
  async connectNetwork(
    reference: string,
    container: string,
    options: ConnectOptions,
  ): Promise<void> {
    const body = { Container: container, EndpointConfig: options }
    await this.#http.call({ method: 'POST', path: `${networkPath(reference)}/connect`, body })
  }

  async disconnectNetwork(reference: string, container: string, isForced: boolean): Promise<void> {
    const body = { Container: container, Force: isForced }
    await this.#http.call({ method: 'POST', path: `${networkPath(reference)}/disconnect`, body })
  }

  /** Streams log messages. Each starts with its timestamp and details, if those were requested. */
  async *logs(subject: LogSubject, options: LogOptions): AsyncGenerator<LogFrame> {
    const path = `/${subject.kind}s/${encodeURIComponent(subject.id)}/logs`
    const { since, until, tail } = options
    const query = {
      stdout: '1',
      stderr: '1',
      follow: flag(options.follow),
      timestamps: flag(options.timestamps),
      details: flag(options.details),
      tail,
      since,
      until,
    }
    const { contentType, chunks } = await this.#http.stream({ method: 'GET', path, query })
    // A task with a TTY has a single stream, which has no frames.
    const decoder = contentType.includes('multiplexed') ? new LogFrameDecoder() : null
    for await (const chunk of chunks) {
      yield* decoder?.decode(chunk) ?? [{ stream: 'stdout', message: chunk } as const]
    }
  }

  /** Returns the published ports of every node. An unreachable node has an `Error` instead. */
  ingress(): Promise<ApiIngress[]> {
    return this.#http.call({ method: 'GET', path: '/mesh/ingress' })
  }

  /** Returns the current traffic, CPU and memory. With `service`, it has only that one's tasks. */
  stats(options: { service?: string | undefined; tasks?: boolean } = {}): Promise<ClusterStats> {
    const query = { service: options.service, tasks: options.tasks === true ? '1' : undefined }
    return this.#http.call({ method: 'GET', path: '/mesh/stats', query })
  }

  /** Returns the edge's settings. A read of the dynamic file is audited, so it must be asked for. */
  edge({ hasDynamicFile = false } = {}): Promise<EdgeSettings> {
    const query = { brief: hasDynamicFile ? undefined : '1' }
    return this.#http.call({ method: 'GET', path: '/mesh/edge', query })
  }

  certificates(): Promise<CertificateReport[]> {
    return this.#http.call({ method: 'GET', path: '/mesh/certificates' })
  }

  /** @param reference - An id, a DNS name, or an id prefix. */
  certificate(reference: string): Promise<CertificateReport> {
    return this.#http.call({ method: 'GET', path: certificatePath(reference) })
  }

  addCertificate(body: NewCertificate): Promise<AddedCertificate> {
    return this.#http.call({ method: 'POST', path: '/mesh/certificates', body })
  }

  /** Resolves with the names that are being ordered, without waiting for the CA. */
  renewCertificate(reference: string): Promise<RenewalResult> {
    return this.#http.call({ method: 'POST', path: `${certificatePath(reference)}/renew` })
  }

  async removeCertificate(reference: string): Promise<void> {
    await this.#http.call({ method: 'DELETE', path: certificatePath(reference) })
  }

  updateEdge(change: EdgeChange): Promise<EdgeResult> {
    return this.#http.call({ method: 'POST', path: '/mesh/edge', body: change })
  }

  routes(): Promise<ApiRouter[]> {
    return this.#http.call({ method: 'GET', path: '/mesh/routes' })
  }

  /** Streams events. It ends only if `options.until` is set. */
  async *events(options: EventOptions): AsyncGenerator<ApiEvent> {
    const { since, until, filters = {} } = options
    const query = { since, until, ...filterQuery(filters) }
    const { chunks } = await this.#http.stream({ method: 'GET', path: '/events', query })
    // The pipeline's errors surface through the iterator.
    const lines = pipeline(Readable.from(chunks), split('\n'), () => {})
    for await (const line of lines as AsyncIterable<string>) {
      if (line !== '') yield JSON.parse(line) as ApiEvent
    }
  }

  [Symbol.dispose](): void {
    this.#http[Symbol.dispose]()
  }
}

const certificatePath = (reference: string): string =>
  `/mesh/certificates/${encodeURIComponent(reference)}`

const networkPath = (reference: string): string => `/networks/${encodeURIComponent(reference)}`

const flag = (isSet: boolean): string | undefined => (isSet ? '1' : undefined)

const filterQuery = (filters: ListFilters): { filters?: string } =>
  Object.keys(filters).length === 0 ? {} : { filters: JSON.stringify(filters) }
