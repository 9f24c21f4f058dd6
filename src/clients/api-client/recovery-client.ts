import { dumpOriginHeader } from '#model/responses/recovery.ts'
import type {
  BackupFilter,
  DumpOrigin,
  MountRestorePlan,
  MountRestoreRequest,
  RecoveryPlan,
  RecoveryRequest,
  RepositoryPassword,
  VolumeRestorePlan,
  VolumeRestoreRequest,
} from '#model/responses/recovery.ts'
import type { BackupSelection } from './backup-client.ts'
import type { HttpClient } from './http-client.ts'

/** The manager reads the backup targets before it responds. */
const timeoutMs = 900_000

/** The calls that bring data back from backups. They reject with `ClientError`. */
export class RecoveryClient {
  readonly #http: HttpClient

  constructor(http: HttpClient) {
    this.#http = http
  }

  restoreVolume(
    cause: 'restore' | 'failover',
    reference: string,
    body: VolumeRestoreRequest,
  ): Promise<VolumeRestorePlan> {
    const path = `/mesh/volumes/${encodeURIComponent(reference)}/${cause}`
    return this.#http.call({ method: 'POST', path, body, timeoutMs })
  }

  restoreMount(body: MountRestoreRequest): Promise<MountRestorePlan> {
    return this.#http.call({ method: 'POST', path: '/mesh/backups/restore', body, timeoutMs })
  }

  recoverCluster(body: RecoveryRequest): Promise<RecoveryPlan> {
    return this.#http.call({ method: 'POST', path: '/mesh/recovery', body, timeoutMs })
  }

  /** A manager of version 0.6 states no origin. */
  async dump(
    reference: string,
    { At: at, Target: target }: BackupFilter,
  ): Promise<{ readonly origin: DumpOrigin | null; readonly chunks: AsyncIterable<Buffer> }> {
    const path = `/mesh/volumes/${encodeURIComponent(reference)}/dump`
    const { headers, chunks } = await this.#http.stream({
      method: 'GET',
      path,
      query: { at, target },
    })
    const header = headers?.[dumpOriginHeader]
    if (typeof header !== 'string') return { origin: null, chunks }
    return { origin: JSON.parse(Buffer.from(header, 'base64').toString()) as DumpOrigin, chunks }
  }

  passwords({ name, target }: BackupSelection): Promise<RepositoryPassword[]> {
    const query = { name, target }
    return this.#http.call({ method: 'GET', path: '/mesh/backups/passwords', query })
  }
}
