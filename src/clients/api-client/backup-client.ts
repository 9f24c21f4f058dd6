import type { BackupAction } from '#model/backup/repository.ts'
import type {
  AddedBackupTarget,
  ApiBackupTarget,
  BackupReport,
  BackupTargetUpdate,
  NewBackupTarget,
  SkippedMount,
} from '#model/responses/backups.ts'
import type { HttpClient } from './http-client.ts'

/** Selects repositories. Without a name, all of them. */
export interface BackupSelection {
  /** A service, a volume, or `cluster` for the cluster's state. */
  readonly name?: string | undefined
  readonly target?: string | undefined
}

const targetsPath = '/mesh/backup-targets'

/** The calls for backups and their targets. Every method rejects with `ClientError`. */
export class BackupClient {
  readonly #http: HttpClient

  constructor(http: HttpClient) {
    this.#http = http
  }

  targets(): Promise<ApiBackupTarget[]> {
    return this.#http.call({ method: 'GET', path: targetsPath })
  }

  /** Waits for the check of the target. */
  addTarget(body: NewBackupTarget): Promise<AddedBackupTarget> {
    return this.#http.call({ method: 'POST', path: targetsPath, body, timeoutMs: 180_000 })
  }

  /** Waits for the check of a new address or secret. */
  updateTarget(name: string, body: BackupTargetUpdate): Promise<{ Warnings: string[] }> {
    const path = `${targetsPath}/${encodeURIComponent(name)}/update`
    return this.#http.call({ method: 'POST', path, body, timeoutMs: 180_000 })
  }

  async removeTarget(name: string): Promise<void> {
    await this.#http.call({ method: 'DELETE', path: `${targetsPath}/${encodeURIComponent(name)}` })
  }

  list({ name, target }: BackupSelection = {}): Promise<BackupReport[]> {
    return this.#http.call({ method: 'GET', path: '/mesh/backups', query: { name, target } })
  }

  gaps(): Promise<SkippedMount[]> {
    return this.#http.call({ method: 'GET', path: '/mesh/backups/gaps' })
  }

  /** Asks for runs. Returns the affected repositories as they were before. */
  request(
    action: BackupAction,
    { name, target }: BackupSelection,
    acceptsSize = false,
  ): Promise<BackupReport[]> {
    const path = action === 'backup' ? '/mesh/backups/run' : '/mesh/backups/verify'
    const query = { name, target, 'accept-size': acceptsSize ? '1' : undefined }
    return this.#http.call({ method: 'POST', path, query })
  }
}
