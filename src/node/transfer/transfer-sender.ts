import type { Duplex } from 'node:stream'
import type * as z from 'zod'
import { withTimeout } from '#mesh/base/clock.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { projectPathLabel } from '#model/anonymous-volumes.ts'
import type { ClusterView } from '#model/observed.ts'
import { taskById } from '#model/task.ts'
import { haveTasksEnded } from '#model/volumes/transfer-groups.ts'
import type { CopyOnNode } from '#model/volumes/transfer.ts'
import { volumeById, type VolumeView } from '#model/volumes/volume.ts'
import { dataRemedies } from '#model/remedies.ts'
import { isUnreachable } from '../containers/engine-fault.ts'
import { idRangeOf, isPlainVolume } from '../containers/engine-volumes.ts'
import { sendPatch } from '../copy/block-patch.ts'
import {
  planFinalCopy,
  takeBaseline,
  type CopyBaseline,
  type FinalCopy,
} from '../copy/changed-files.ts'
import { copyFault, diskUsage } from '../copy/programs.ts'
import { requireRsync, senderArguments, type CopyPass } from '../copy/rsync.ts'
import { findRemainingUser } from '../data/foreign-users.ts'
import { openPlace, requireTaskView } from '../data/place.ts'
import { dataFolderOf } from '../volumes/project-folder.ts'
import { findSourceCopy } from '../data/source-copy.ts'
import { waitForView } from '../state/wait-for-view.ts'
import { StreamInterruptedError } from '../streams/framed-socket.ts'
import type { StreamRequest } from '../streams/node-streams.ts'
import { serveProgram } from '../streams/pipe.ts'
import {
  transferService,
  type descriptionSchema,
  type finalCopySchema,
  type TransferContext,
} from './transfer-context.ts'

/** What the source remembers of one volume. After a restart it is gone, and the attempt ends. */
interface Session {
  readonly transferId: string
  /** Aborts when the transfer ends. */
  readonly ended: AbortController
  folder?: string
  baseline?: CopyBaseline
  final?: FinalCopy
}

type FinalPlan = z.infer<typeof finalCopySchema>

/**
 * How long a request waits for this node's catalog to show its transfer. The destination may have
 * received a change of the catalog first.
 */
const catalogLagMs = 15_000

/** Sends the volumes of this node to the destinations that the catalog names. It changes none of them. */
export class TransferSender implements Disposable {
  readonly #context: TransferContext
  /** The state of each volume that is being sent, by volume id. */
  readonly #sessions = new Map<string, Session>()
  readonly #scope = new DisposableStack()

  constructor(context: TransferContext) {
    this.#context = context
    this.#scope.use(
      context.streams.serve(transferService, (request) =>
        this.#handle(request).catch((error: unknown) => {
          // After a reboot, the daemon may be up before the engine.
          throw isUnreachable(error) ? new StreamInterruptedError(describeFault(error)) : error
        }),
      ),
    )
    this.#scope.defer(context.watchView(() => this.#endSessions()))
  }

  [Symbol.dispose](): void {
    this.#scope.dispose()
    for (const { ended } of this.#sessions.values()) {
      ended.abort(new StreamInterruptedError('meshd is stopping'))
    }
  }

  async #handle(request: StreamRequest): Promise<(stream: Duplex) => void> {
    const volume = await this.#authorize(request)
    const { transfer: transferId = '', step } = request.params
    const session = this.#sessions.getOrInsertComputed(volume.id, () => ({
      transferId,
      ended: new AbortController(),
    }))
    const signal = AbortSignal.any([request.signal, session.ended.signal])
    const source = volume.body.Transfer?.Source
    if (source?.Kind === 'copy') return this.#handleRestore(request, source, session, signal)
    if (step === 'describe') return respondWith(await this.#describe(volume, session, signal))
    const { folder } = session
    if (folder === undefined) {
      throw new StreamInterruptedError('its meshd has restarted during the move')
    }
    if (step === 'catch-up') return respondWith(await this.#catchUp(session, folder, signal))
    if (step === 'stop') return respondWith(await this.#stop(volume, session, folder, signal))
    const serve = await this.#serverOf(request.params, session, folder, signal)
    signal.throwIfAborted()
    return this.#run(request, session, volume.name, serve)
  }

  /**
   * Serves one step of a restore from a copy on this node. Nothing writes to the source of a
   * restore, so one pass is exact. `stop` only checks that again.
   */
  async #handleRestore(
    request: StreamRequest,
    source: CopyOnNode,
    session: Session,
    signal: AbortSignal,
  ): Promise<(stream: Duplex) => void> {
    const { step, features = '' } = request.params
    const folder = await findSourceCopy(this.#context.engine, source)
    if (step === 'stop') return respondWith({ largeFiles: [], passes: [] })
    if (step === 'describe') {
      await requireRsync()
      const idRange = idRangeOf(await this.#context.engine.dataRoot())
      return respondWith({
        bytes: await diskUsage(`${folder}/`, signal),
        idRange,
        labels: {},
      })
    }
    if (step !== 'pre-copy') throw copyFault('no such step')
    const args = senderArguments(step, features)
    const job = { access: 'read', read: [folder] } as const
    return this.#run(request, session, source.Name, (stream) =>
      serveProgram(stream, 'rsync', args, { cwd: folder, job }),
    )
  }

  /** Returns the handler that sends a step's data until the transfer ends. */
  #run(
    request: StreamRequest,
    session: Session,
    volume: string,
    serve: (stream: Duplex) => Promise<string | null>,
  ): (stream: Duplex) => void {
    const { step } = request.params
    return (stream) => {
      session.ended.signal.addEventListener('abort', () => stream.destroy(), {
        signal: request.signal,
      })
      void serve(stream).then((reason) => {
        if (reason !== null) this.#context.log.info({ volume, step, reason }, 'a copy step failed')
      })
    }
  }

  /** Returns the sender of a step's data, which resolves with the reason of a failure, or null. */
  async #serverOf(
    { step, file, features = '' }: StreamRequest['params'],
    session: Session,
    folder: string,
    signal: AbortSignal,
  ): Promise<(stream: Duplex) => Promise<string | null>> {
    const path = step === 'patch' ? session.final?.largeFiles[Number(file)] : undefined
    if (path !== undefined) {
      return (stream) => sendPatch(stream, folder, path).then(() => null, describeFault)
    }
    if (step === 'pre-copy') {
      session.baseline = await this.#takeBaseline(session, folder, signal)
    } else if (session.final?.passes.has(step as CopyPass) !== true) throw copyFault('no such step')
    const pass = step as CopyPass
    const listPath = session.final?.passes.get(pass) ?? ''
    const args = senderArguments(pass, features, listPath)
    const job = { access: 'read', read: [folder, listPath] } as const
    return (stream) => serveProgram(stream, 'rsync', args, { cwd: folder, job })
  }

  async #authorize({ peer, params, signal }: StreamRequest): Promise<VolumeView> {
    const find = ({ catalog }: ClusterView): VolumeView | undefined => {
      const volume = volumeById(catalog, params['volume'] ?? '')
      const transfer = volume?.body.Transfer
      const isForPeer = transfer?.To === peer && transfer.Id === params['transfer']
      const source = transfer?.Source
      const from = source?.Kind === 'copy' ? source.Node : source?.Kind === 'node' && volume?.home
      return isForPeer && from === this.#context.self ? volume : undefined
    }
    const known = waitForView(this.#context, signal, (view) => find(view) !== undefined)
    await withTimeout(this.#context.clock, catalogLagMs, known, () => {})
    const volume = find(this.#context.view())
    if (volume === undefined) throw new StreamInterruptedError('its catalog has no such move')
    return volume
  }

  async #describe(
    volume: VolumeView,
    session: Session,
    signal: AbortSignal,
  ): Promise<z.infer<typeof descriptionSchema>> {
    const { engine, view } = this.#context
    await requireRsync()
    const found = await engine.inspect(volume.name)
    if (found !== null && !isPlainVolume(found)) {
      throw copyFault(`volume ${volume.name} has a driver or mount options, and cannot move`)
    }
    const writer = (await engine.usersOf([volume.name])).find(
      ({ taskId, isWriter }) =>
        isWriter && !taskById(view().catalog, taskId)?.body.KeptVolumes?.includes(volume.id),
    )
    if (writer !== undefined) throw foreignWriter(writer.name, volume)
    const dataRoot = await engine.dataRoot()
    const place = await openPlace(engine, volume)
    await requireTaskView(engine, place)
    session.folder = place.path
    const bytes = await diskUsage(`${session.folder}/`, signal)

    // A volume that a restore has created lacks the label by which the new home links its folder.
    const isLinked = (await dataFolderOf(place.paths)) !== place.paths.data
    const labels = { ...(isLinked && { [projectPathLabel]: '' }), ...found?.labels }
    return { bytes, idRange: idRangeOf(dataRoot), labels }
  }

  async #stop(
    volume: VolumeView,
    session: Session,
    folder: string,
    signal: AbortSignal,
  ): Promise<FinalPlan> {
    const { engine, self, clock } = this.#context
    await waitForView(this.#context, signal, (view) => haveTasksEnded(view, volume.id, self))
    const findWriter = async () =>
      (await engine.usersOf([volume.name])).find(({ isWriter }) => isWriter)
    const writer = await findRemainingUser(findWriter, { clock, signal })
    if (writer !== undefined) throw foreignWriter(writer.name, volume)

    await openPlace(engine, volume)
    return this.#plan(session, folder, { signal })
  }

  /** Takes a baseline that lasts as long as the session. */
  async #takeBaseline(
    { ended }: Session,
    folder: string,
    signal: AbortSignal,
  ): Promise<CopyBaseline> {
    const baseline = await takeBaseline(folder, this.#context.clock, signal)
    if (ended.signal.aborted) baseline[Symbol.dispose]()
    ended.signal.addEventListener('abort', () => baseline[Symbol.dispose]())
    return baseline
  }

  /** Plans another round while the tasks run, which leaves less for the final copy. */
  async #catchUp(session: Session, folder: string, signal: AbortSignal): Promise<FinalPlan> {
    const next = await this.#takeBaseline(session, folder, signal)
    const plan = await this.#plan(session, folder, { signal, isLive: true })
    session.baseline = next
    return plan
  }

  async #plan(
    session: Session,
    folder: string,
    options: Parameters<typeof planFinalCopy>[2],
  ): Promise<FinalPlan> {
    if (session.baseline === undefined) throw copyFault('there was no pre-copy')
    const final = await planFinalCopy(folder, session.baseline, options)
    const dispose = (): void => void Promise.resolve(final[Symbol.asyncDispose]()).catch(() => {})
    if (session.ended.signal.aborted) dispose()
    session.ended.signal.addEventListener('abort', dispose)
    session.final = final
    const passes = [...final.passes.keys()].filter((pass) => pass !== 'pre-copy')
    return { largeFiles: [...final.largeFiles], passes }
  }

  #endSessions(): void {
    for (const [id, { transferId, ended }] of this.#sessions) {
      if (volumeById(this.#context.view().catalog, id)?.body.Transfer?.Id === transferId) continue
      this.#sessions.delete(id)
      ended.abort(copyFault('the move has ended'))
    }
  }
}

const foreignWriter = (container: string, { name }: VolumeView): Error =>
  copyFault(
    `container ${container} writes to volume ${name}, and does not move with it`,
    dataRemedies.stopContainer,
  )

const respondWith =
  (body: unknown) =>
  (stream: Duplex): void =>
    void stream.resume().end(JSON.stringify(body))
