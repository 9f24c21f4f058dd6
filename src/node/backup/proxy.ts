// A manager's proxy between a worker's restic and a target. The worker has no credentials, and gets
// only the requests through that `classifyRequest` and `allowedUse` permit.

import type { IncomingHttpHeaders, ServerHttp2Stream } from 'node:http2'
import type { Duplex } from 'node:stream'
import QuickLRU from 'quick-lru'
import { ConcurrencyLimiter } from '#mesh/base/admission-limits.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { accessTo, allowedUse, type FolderUse } from '#model/backup/planning/grants.ts'
import { addLimits, classifyRequest } from '#model/backup/proxy-rules.ts'
import type { AddedFileType, ProxyRequest } from '#model/backup/proxy-rules.ts'
import { deadline, withDeadline } from '#platform/runtime/deadline.ts'
import { toRefusal, type NodeStreams, type StreamRequest } from '../streams/node-streams.ts'
import { relayRequest, respondEmpty, serveRequests } from './relay.ts'
import { proxyService, proxyTimeoutMs, repairTimeoutMs, repositoryPassword } from './repository.ts'
import { storeFault, toRepository } from './repository.ts'
import { interruption } from './restic-errors.ts'
import type { RepositoryLocks } from './restic-locks.ts'
import { Restic } from './restic.ts'
import type { BackupStore } from './store.ts'
import { checkTarget, openTargetSession } from './target-session.ts'
import type { FileNames, TargetSession } from './target-session.ts'
import { addFastKey, createRepository } from './fast-key.ts'
import { noRoomFault } from './full-target.ts'

/** What the proxy needs of the daemon. */
export interface BackupProxyDeps extends DriverDeps {
  readonly node: Pick<MeshNode, 'self' | 'barrier' | 'leader'>
  readonly store: Pick<BackupStore, 'open'>
  readonly streams: Pick<NodeStreams, 'serve' | 'open'>
  readonly catalog: () => CatalogReader
  readonly locks: Pick<RepositoryLocks, 'hostname' | 'lease' | 'clear'>
}

const checkIntervalMs = 1000
/**
 * Checks in a row without a leader after which the proxy ends a session. A manager without a leader
 * does not learn that a run has ended. An election is much shorter.
 */
const maxLeaderlessChecks = 30
/**
 * Time limit for admitting a worker's stream. It is shorter than the worker's own, so that the
 * reason of a refusal reaches the worker.
 */
const admitTimeoutMs = proxyTimeoutMs - 10_000
const unlockTimeoutMs = 10_000
const listTimeoutMs = 600_000
/**
 * Most concurrent sessions of one worker to one target. Limited, because each starts an rclone. A
 * worker runs one backup and two restores at most.
 */
export const maxSessions = 4

/** Serves a worker the folders of its current runs and restores. */
export function serveBackupProxy(deps: BackupProxyDeps): Disposable {
  const shared: SharedState = {
    added: new QuickLRU({ maxSize: 1024 }),
    filled: new QuickLRU({ maxSize: 1024 }),
    preparing: new Set(),
    sessions: new ConcurrencyLimiter({ total: Infinity, perAddress: maxSessions }),
  }
  return deps.streams.serve(proxyService, (request) => admit(deps, shared, request))
}

interface SharedState {
  /** By run, folder and type: how many files the run has added through this manager. */
  readonly added: QuickLRU<string, number>
  /** By run and target: the error of a server that has no room. The run's next stream is refused with it. */
  readonly filled: QuickLRU<string, string>
  /** The folders on which this manager runs restic for a worker. Two `restic init` at once break one. */
  readonly preparing: Set<string>
  /** Limits the sessions of each worker to each target. `NodeStreams` limits the total. */
  readonly sessions: ConcurrencyLimiter
}

async function admit(
  deps: BackupProxyDeps,
  { added, filled, preparing, sessions }: SharedState,
  { peer, params, signal: closed }: StreamRequest,
): Promise<(stream: Duplex) => void> {
  const { node, streams, catalog, clock } = deps
  const { target = '', folder = '', use } = params

  // The worker may have heard of its run before this manager.
  await node.barrier().catch(() => {
    throw interruption('the manager is cut off from the cluster')
  })
  const currentUse = (): FolderUse | null => allowedUse(catalog(), target, folder, peer)
  const allowed = currentUse()
  const run = use === 'add' ? allowed?.appendsTo?.Run?.ID : undefined
  if (allowed === null || (use === 'add' && run === undefined)) {
    throw new Error('the calling node has no run or restore that uses this repository')
  }
  const refusal = filled.get(`${run}/${target}`)
  if (refusal !== undefined) throw noRoomFault(refusal)

  closed.throwIfAborted()
  const release = sessions.enter(`${peer}/${target}`)
  if (release === null) {
    throw interruption('the calling node has too many streams to this target')
  }
  closed.addEventListener('abort', release)

  const access = accessTo(catalog(), allowed.target, folder, repositoryPassword)
  const repository = toRepository(access, streams)
  using limit = deadline(clock, use === 'repair' ? repairTimeoutMs : admitTimeoutMs, closed)
  const runRestic = async (action: (restic: Restic) => Promise<void>): Promise<void> => {
    const key = `${target}/${folder}`
    if (access.IsReadOnly) throw new Error('the target is read-only')
    if (preparing.has(key)) {
      throw interruption('the repository is being prepared already')
    }
    preparing.add(key)
    const restic = new Restic(repository, {
      signal: limit.signal,
      locks: deps.locks,
      addFastKey,
      createRepository,
    })
    await action(restic).finally(() => preparing.delete(key))
  }
  if (use === 'repair') await runRestic((restic) => restic.repairIndex())

  await using scope = new AsyncDisposableStack()
  const onFull = (reason: string): void => {
    if (run !== undefined) filled.set(`${run}/${target}`, reason)
  }
  const openUpstream = (isAdding: boolean, signal: AbortSignal): Promise<TargetSession> => {
    if (access.StoreNode !== node.self) {
      return openTargetSession(repository, isAdding ? 'add' : 'read', signal, onFull)
    }
    return deps.store.open(access.Repository, isAdding, signal).catch((error: unknown) => {
      throw storeFault(access.Address, toRefusal(error))
    })
  }
  const upstream = scope.use(await openUpstream(run !== undefined, limit.signal))
  // restic would report only a status, so the reason why a target is unusable is found here.
  const locks = await checkTarget(upstream, repository, 'locks', limit.signal)
  if (run && (locks.size > 0 || (await upstream.has('config')) !== true)) {
    await runRestic((restic) => restic.prepare({ isNew: locks.size === 0 }))
  }

  // The session checks its permit again with each request.
  const lease = run ? scope.use(await deps.locks.lease(repository)) : null
  const isAllowed = (): boolean => {
    if (!lease) return currentUse() !== null
    const isSameRun = currentUse()?.appendsTo?.Run?.ID === run
    return isSameRun && !filled.has(`${run}/${target}`) && !lease.signal.aborted
  }
  const mayAdd = (type: AddedFileType, name: string): boolean => {
    const key = `${run}/${folder}/${type}`
    const count = (added.get(key) ?? 0) + 1
    added.set(key, count)
    // The catalog has only the first digits of a backup's id, so no other snapshot may begin with them.
    const listed = type === 'snapshots' ? (currentUse()?.appendsTo?.Backups ?? []) : []
    return count <= addLimits[type].files && !listed.some(({ ID }) => name.startsWith(ID))
  }

  limit.signal.throwIfAborted()
  scope.move()
  const session = new ProxySession(
    upstream,
    (signal) => openUpstream(false, signal),
    { isAllowed, mayAdd: run ? mayAdd : () => false, lease },
    deps,
  )
  return (stream) => session.serve(stream)
}

/** What a worker's session may do, as far as that depends on the catalog. */
interface ProxyPermit {
  readonly isAllowed: () => boolean
  /** Whether the worker may add this file. Each call counts against the run's limit of files. */
  readonly mayAdd: (type: AddedFileType, name: string) => boolean
  /**
   * The lease for writing to the repository. Null for a session that only reads. The session
   * releases it.
   */
  readonly lease: Disposable | null
}

/**
 * Passes the permitted requests of one worker's stream to the target. It owns the session with the
 * target.
 */
class ProxySession {
  readonly #upstream: TargetSession
  readonly #reopen: (signal: AbortSignal) => Promise<TargetSession>
  readonly #permit: ProxyPermit
  readonly #deps: Pick<BackupProxyDeps, 'node' | 'clock' | 'log'>
  /** The files that each folder had before this session first added to it. */
  readonly #existing = new Map<AddedFileType, Promise<FileNames>>()
  /** The locks that the worker has written and not removed. */
  readonly #locks = new Set<string>()

  constructor(
    upstream: TargetSession,
    reopen: (signal: AbortSignal) => Promise<TargetSession>,
    permit: ProxyPermit,
    deps: Pick<BackupProxyDeps, 'node' | 'clock' | 'log'>,
  ) {
    this.#upstream = upstream
    this.#reopen = reopen
    this.#permit = permit
    this.#deps = deps
  }

  /** Serves requests until the stream closes, the target's session ends or the permit is withdrawn. */
  serve(stream: Duplex): void {
    if (stream.destroyed || stream.readableEnded) {
      stream.destroy()
      void this.#close()
      return
    }
    const { node, clock } = this.#deps
    const end = (): void => void stream.destroy()
    let leaderlessChecks = 0
    const stopChecks = clock.every(checkIntervalMs, () => {
      leaderlessChecks = node.leader().leader === null ? leaderlessChecks + 1 : 0
      if (leaderlessChecks > maxLeaderlessChecks || !this.#permit.isAllowed()) end()
    })
    stream.once('close', () => {
      stopChecks()
      void this.#close()
    })
    serveRequests(
      stream,
      (request, head) => this.#handle(request, head),
      (reason) => this.#deps.log.warn({ reason }, 'cannot pass a request to a target'),
    )
    this.#upstream.onClose(end)
  }

  async #handle(request: ServerHttp2Stream, head: IncomingHttpHeaders): Promise<void> {
    const { ':method': method = '', ':path': path = '' } = head
    const wanted = classifyRequest(method, path, head['content-length'])
    // restic first asks for a file that does not exist.
    if (wanted === null) return respondEmpty(request, method === 'GET' ? 404 : 403)
    if (!(await this.#permits(wanted)) || !this.#permit.isAllowed()) {
      return respondEmpty(request, 403)
    }
    if (request.destroyed) return
    if (wanted.kind === 'add' && wanted.type === 'locks') this.#locks.add(wanted.name)
    const status = await relayRequest(request, head, this.#upstream)
    if (wanted.kind === 'unlock' && status === 200) this.#locks.delete(wanted.name)
  }

  /**
   * Whether a worker's request may be passed on. A worker deletes only its own locks, and adds only
   * files that a complete listing does not have.
   */
  async #permits(wanted: ProxyRequest): Promise<boolean> {
    if (wanted.kind === 'unlock') return this.#locks.has(wanted.name)
    if (wanted.kind !== 'add') return true
    if (!this.#permit.mayAdd(wanted.type, wanted.name)) return false
    const existing = this.#existing.getOrInsertComputed(wanted.type, async (type) => {
      using limit = deadline(this.#deps.clock, listTimeoutMs)
      return await this.#upstream.list(type, limit.signal)
    })
    if ((await existing).has(wanted.name)) return false
    // Another party may have added a lock since the listing, and the worker could then delete it as its own.
    if (wanted.type !== 'locks') return true
    return (await this.#upstream.has(`locks/${wanted.name}`)) === false
  }

  /** Removes the locks that the worker has left, because they would stop the pruning or a later backup. */
  async #close(): Promise<void> {
    using _ = this.#permit.lease
    await withDeadline(this.#deps.clock, unlockTimeoutMs, async (signal) => {
      for (const name of this.#locks) {
        if ((await this.#upstream.statusOf('DELETE', `/locks/${name}`)) !== 0) {
          this.#locks.delete(name)
        }
      }
      if (this.#locks.size === 0) return
      // A store ends the session when its disk is full, which is when the pruning matters most.
      await using second = await this.#reopen(signal)
      for (const name of this.#locks) await second.statusOf('DELETE', `/locks/${name}`)
    }).catch(() => {})
    await this.#upstream[Symbol.asyncDispose]()
  }
}
