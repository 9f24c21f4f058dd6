import { AsyncLocalStorage } from 'node:async_hooks'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { join } from 'node:path'
import * as z from 'zod'
import { withTimeout } from '#mesh/base/clock.ts'
import { generateId } from '#mesh/base/ids.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import type { Random } from '#mesh/base/random.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import type { AuditEntry } from '#model/cluster/user.ts'
import { isInternalKind } from '#model/kinds.ts'
import { JsonLinesFile } from './json-lines-file.ts'

/** The sender of a request. */
export type AuditActor = Pick<AuditEntry, 'User' | 'Address'>

/** Size at which the audit log is rotated. Two files of this size hold about 100,000 requests. */
const maxFileBytes = 16 * 1024 * 1024
const maxChanges = 10
/**
 * Longest time that a request waits for its audit entry to be written. If the disk hangs, the entry
 * is written when the disk returns.
 */
const writeTimeoutMs = 2000
/** Carries a request's changes from the leader to the node that forwarded and logs it. */
const changesHeader = 'x-mesh-changes'

/** Validates an entry from disk or from another node. */
export const auditEntrySchema: z.ZodType<AuditEntry> = z.object({
  ID: z.string(),
  Time: z.string(),
  User: z.string(),
  Address: z.string().exactOptional(),
  Method: z.string(),
  Path: z.string(),
  Status: z.int().exactOptional(),
  Changes: z.array(z.string()).exactOptional(),
})

interface AuditDeps extends DriverDeps {
  readonly random: Random
}

/**
 * Records the writes that clients send to this node, in `<dataDir>/audit`. A request is written
 * before it is handled, and again with its result. Queries and bodies are not recorded, because they
 * can hold secrets. If the disk is full, requests go on and the daemon logs an error.
 */
export class AuditLog implements AsyncDisposable {
  readonly #file: JsonLinesFile
  readonly #deps: AuditDeps
  readonly #currentResponse = new AsyncLocalStorage<ServerResponse | null>()

  private constructor(file: JsonLinesFile, deps: AuditDeps) {
    this.#file = file
    this.#deps = deps
  }

  static async open(dataDir: string, deps: AuditDeps): Promise<AuditLog> {
    const file = await JsonLinesFile.open(join(dataDir, 'audit'), maxFileBytes, (err) =>
      deps.log.error({ err }, 'cannot write the audit log'),
    )
    return new AuditLog(file, deps)
  }

  /**
   * Records a request, and runs `handle`.
   *
   * @param res - Null for a connection upgrade, which gets no result.
   */
  async record(
    actor: AuditActor | null,
    { req, path }: { readonly req: IncomingMessage; readonly path: string },
    res: ServerResponse | null,
    handle: () => Promise<void>,
  ): Promise<void> {
    const { method = '' } = req
    if (actor !== null) {
      const { clock, random } = this.#deps
      const Time = new Date(clock.nowMs()).toISOString()
      const entry = {
        ID: generateId(random),
        Time,
        ...actor,
        Method: method,
        Path: path.slice(0, 256),
      }
      res?.once('close', () => {
        if (res.headersSent) void this.#file.append([{ ...entry, ...resultOf(res) }])
      })
      await withTimeout(clock, writeTimeoutMs, this.#file.append([entry]), () => {})
    }
    if (!req.socket.destroyed) await this.#currentResponse.run(res, handle)
  }

  /** Adds committed changes to the current request's entry. `before` names the removed objects. */
  noteChanges(changes: readonly Change[], before: CatalogReader): void {
    const res = this.#currentResponse.getStore()
    if (!res || res.headersSent) return
    const noted = changes
      .filter((change) => !isInternalKind(refOf(change).kind))
      .slice(0, maxChanges)
      .map((change) => describeChange(change, before))
    const all = [...new Set([...changesOf(res), ...noted])].slice(0, maxChanges)
    res.setHeader(changesHeader, all.join(','))
  }

  /** Returns the last `limit` entries from `sinceMs` on, oldest first. */
  async read(sinceMs: number, limit: number): Promise<AuditEntry[]> {
    const since = new Date(sinceMs).toISOString()
    const entries = new Map<string, AuditEntry>()
    for await (const entry of this.#file.read(auditEntrySchema)) {
      if (entry.Time >= since) entries.set(entry.ID, entry)
      if (entries.size > limit) entries.delete(entries.keys().next().value ?? '')
    }
    return [...entries.values()]
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#file.append([])
  }
}

const changesOf = (res: ServerResponse): string[] =>
  String(res.getHeader(changesHeader) ?? '')
    .split(',')
    .filter(Boolean)

function resultOf(res: ServerResponse): Pick<AuditEntry, 'Status' | 'Changes'> {
  const Changes = changesOf(res)
  return { Status: res.statusCode, ...(Changes.length > 0 && { Changes }) }
}

interface Named {
  readonly Name?: string
  readonly Spec?: { readonly Name?: string }
  readonly Description?: { readonly Hostname?: string }
}

const refOf = (change: Change): { readonly kind: string; readonly id: string } =>
  change.kind === 'delete' ? change.ref : change.object

/** Describes a catalog change for the audit log, such as `create service web`. */
function describeChange(change: Change, before: CatalogReader): string {
  const { kind, id } = refOf(change)
  const body = change.kind === 'delete' ? before.get(kind, id)?.body : change.object.body
  const { Name, Spec, Description } = (body ?? {}) as Named
  const name = Spec?.Name || Name || Description?.Hostname || id
  return `${change.kind} ${kind} ${name.slice(0, 100).replaceAll(/[^\w.*-]/g, '_')}`
}
