import type {
  BackupFilter,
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

  async dump(
    reference: string,
    { At: at, Target: target }: BackupFilter,
  ): Promise<AsyncIterable<Buffer>> {
    const path = `/mesh/volumes/${encodeURIComponent(reference)}/dump`
    return (await this.#http.stream({ method: 'GET', path, query: { at, target } })).chunks
  }

  passwords({ name, target }: BackupSelection): Promise<RepositoryPassword[]> {
    const query = { name, target }
    return this.#http.call({ method: 'GET', path: '/mesh/backups/passwords', query })
  }
}
