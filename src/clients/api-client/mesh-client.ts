import { pipeline, Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import split from 'split2'
import type { ServiceSpec } from '#model/docker.ts'
import { LogFrameDecoder, type LogFrame } from '#model/formats/log-frames.ts'
import type { EndpointName, QueryOf, ResponseOf } from '#model/responses/endpoints/endpoints.ts'
import type {
  ListFilters,
  LogOptions,
  NetworkCreateBody,
  RotationQuery,
} from '#model/responses/endpoints/requests.ts'
import type { ApiService, ApiSwarm, CreatedNetwork, WriteResult } from '#model/responses/objects.ts'
import { dumpOriginHeader, type BackupFilter, type DumpOrigin } from '#model/responses/recovery.ts'
import type { ApiEvent } from '#model/responses/system.ts'
import type { TapBatch, TapQuery } from '#model/responses/tap.ts'
import { retryOutOfSequence } from './client-error.ts'
import type { DaemonAddress } from './daemon-address.ts'
import { toRequest, type CallArguments } from './endpoint-call.ts'
import { HttpClient, type HttpStream } from './http-client.ts'

/** How long the daemon may stay silent, for the endpoints to which the default does not apply. */
const timeoutsMs: { readonly [Name in EndpointName]?: number } = {
  // Entering and leaving a cluster wait for tasks and connections to drain.
  'POST /swarm/init': 180_000,
  'POST /swarm/join': 180_000,
  'POST /swarm/leave': 180_000,
  // The manager checks every spec of a large stack.
  'POST /mesh/releases/{}': 120_000,
  // Longer than the daemon waits for other nodes, or for a receiver.
  'GET /mesh/doctor': 120_000,
  'GET /mesh/settings': 120_000,
  'GET /mesh/debug/nodes/{}': 120_000,
  'POST /mesh/edge': 120_000,
  'POST /mesh/addresses': 60_000,
  'POST /mesh/addresses/{}/move': 60_000,
  'POST /mesh/notifications/receivers/{}/test': 60_000,
  'POST /mesh/images/{*}/push': 3_600_000,
  'POST /mesh/images/{*}/ports': 3_600_000,
  // An engine may take 10 minutes to delete files.
  'POST /mesh/prune': 660_000,
  'DELETE /mesh/volumes/{}': 660_000,
  // The manager checks or reads the backup targets before it responds.
  'POST /mesh/backup-targets': 180_000,
  'POST /mesh/backup-targets/{}/update': 180_000,
  'POST /mesh/backups/restore': 900_000,
  'POST /mesh/volumes/{}/restore': 900_000,
  'POST /mesh/volumes/{}/failover': 900_000,
  'POST /mesh/recovery': 4_500_000,
}

type SwarmSpec = ApiSwarm['Spec']

/** The service or task whose logs are read. */
export interface LogSubject {
  readonly kind: 'service' | 'task'
  readonly id: string
}

/**
 * A typed client for the Swarm part of the Docker Engine API and for meshd's extensions. Every
 * method rejects with `ClientError`.
 */
export class MeshClient implements Disposable {
  /** The transport, for callers that are loaded on demand or that pass responses on unread. */
  readonly http: HttpClient

  /**
   * Creates a client that connects at its first call.
   *
   * @param addresses - The daemons to try, in order.
   */
  constructor(...addresses: readonly DaemonAddress[]) {
    this.http = new HttpClient(addresses)
  }

  /** Calls an endpoint, as in `call('GET /nodes/{}', id)` or `call('GET /nodes', { query })`. */
  call<Name extends EndpointName>(
    name: Name,
    ...rest: CallArguments<Name>
  ): Promise<ResponseOf<Name>> {
    return this.http.call({ ...toRequest(name, rest), timeoutMs: timeoutsMs[name] })
  }

  /** Lists services with their task counts. */
  services(filters: ListFilters = {}): Promise<ApiService[]> {
    return this.call('GET /services', { query: { filters, status: 'true' } })
  }

  /** Replaces the spec of `version`. Without `registryAuth`, the service keeps its credentials. */
  updateService(
    id: string,
    version: number,
    change: {
      spec: ServiceSpec
      registryAuth?: string | null
      isImported?: boolean
      isPreviewed?: boolean
    },
  ): Promise<WriteResult> {
    const { spec: body, registryAuth = null, isImported: imported } = change
    const query = { version, imported, previewed: change.isPreviewed }
    return this.call('POST /services/{}/update', id, { query, body, registryAuth })
  }

  /** Replaces every task, and keeps the previous spec. The API expects the current spec as the body. */
  restartService(id: string, version: number, body: ServiceSpec): Promise<WriteResult> {
    return this.call('POST /services/{}/update', id, { query: { version, restart: true }, body })
  }

  /** Reverts to the previous spec. The API expects the current spec as the body. */
  rollBackService(
    id: string,
    version: number,
    body: ServiceSpec,
    { isPreviewed }: { isPreviewed?: boolean } = {},
  ): Promise<WriteResult> {
    const query = { version, rollback: 'previous', previewed: isPreviewed } as const
    return this.call('POST /services/{}/update', id, { query, body })
  }

  /** Changes the swarm's spec, again if it loses to a concurrent update. Returns the warnings. */
  updateSwarm(change: (spec: SwarmSpec) => Promise<SwarmSpec>, rotation: RotationQuery = {}) {
    return retryOutOfSequence(async () => {
      const { Version, Spec } = await this.call('GET /swarm')
      const options = { query: { version: Version.Index, ...rotation }, body: await change(Spec) }
      return (await this.call('POST /swarm/update', options))?.Warnings ?? []
    })
  }

  createNetwork(network: NetworkCreateBody): Promise<CreatedNetwork> {
    // Before API 1.44, an engine allows two networks of one name unless this is set.
    return this.call('POST /networks/create', { body: { ...network, CheckDuplicate: true } })
  }

  /** Sends a blob that is compressed with Zstandard, from the byte `offset` on. An error of `upload` fails the call. */
  async uploadBlob(digest: string, upload: Readable, offset = 0): Promise<void> {
    const query = offset > 0 ? { offset } : {}
    await this.http.call({ method: 'POST', path: `/mesh/image-blobs/${digest}`, query, upload })
  }

  /** Downloads a backup of the catalog. It contains all secrets of the cluster. */
  async saveSnapshot(savedId?: string): Promise<Buffer> {
    const { chunks } = await (savedId === undefined
      ? this.#stream('GET /mesh/snapshot')
      : this.#stream('GET /mesh/snapshots/{}', savedId))
    return buffer(chunks)
  }

  /** Streams the dump of a volume, and says which backup it comes from. */
  async dump(reference: string, { At: at, Target: target }: BackupFilter) {
    const query = { at, target }
    const { headers, chunks } = await this.#stream('GET /mesh/volumes/{}/dump', reference, {
      query,
    })
    const header = String(headers[dumpOriginHeader])
    return { origin: JSON.parse(Buffer.from(header, 'base64').toString()) as DumpOrigin, chunks }
  }

  /** Streams log messages. Each starts with its timestamp and details, if those were requested. */
  async *logs(
    { kind, id }: LogSubject,
    options: LogOptions,
    signal?: AbortSignal,
  ): AsyncGenerator<LogFrame> {
    const query = { stdout: true, stderr: true, ...options }
    const { contentType, chunks } = await this.http.stream({
      ...toRequest(`GET /${kind}s/{}/logs`, [id, { query }]),
      ...(signal && { signal }),
    })
    // A task with a TTY has a single stream, which has no frames.
    const decoder = contentType.includes('multiplexed') ? new LogFrameDecoder() : null
    for await (const chunk of chunks) {
      yield* decoder?.decode(chunk) ?? [{ stream: 'stdout', message: chunk } as const]
    }
  }

  /** Streams events. It ends only if `query.until` is set. */
  async *events(query: QueryOf<'GET /events'>): AsyncGenerator<ApiEvent> {
    const { chunks } = await this.#stream('GET /events', { query })
    yield* jsonLines<ApiEvent>(chunks)
  }

  /** Streams the requests of all nodes, until `signal` aborts. */
  async *tap(query: TapQuery, signal: AbortSignal): AsyncGenerator<TapBatch> {
    const { chunks } = await this.http.stream({
      ...toRequest('GET /mesh/tap', [{ query }]),
      signal,
    })
    yield* jsonLines<TapBatch>(chunks)
  }

  [Symbol.dispose](): void {
    this.http[Symbol.dispose]()
  }

  #stream<Name extends EndpointName>(
    name: Name,
    ...rest: CallArguments<Name>
  ): Promise<HttpStream> {
    return this.http.stream(toRequest(name, rest))
  }
}

async function* jsonLines<Value>(chunks: HttpStream['chunks']): AsyncGenerator<Value> {
  // The pipeline's errors surface through the iterator.
  const lines = pipeline(Readable.from(chunks), split('\n'), () => {})
  for await (const line of lines as AsyncIterable<string>) {
    if (line !== '') yield JSON.parse(line) as Value
  }
}
