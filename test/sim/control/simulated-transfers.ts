// The nodes' part of a move or a restore, as `src/node/transfer` does it, with a string in place of the files.
import { sleep, type Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import { toJson } from '#model/catalog-object.ts'
import { transferRecordKey, type ClusterView, type TransferRecord } from '#model/observed.ts'
import {
  haveTasksEnded,
  transfersOf,
  type RunningTransfer,
} from '#model/volumes/transfer-groups.ts'
import { firstIdOf } from '#model/volumes/transfer.ts'
import { findDataFault, volumeById, volumesOf, type VolumeView } from '#model/volumes/volume.ts'
import type { FakeVolume } from '#test/support/fakes/fake-volumes.ts'
import type { FaultyEngine } from './faulty-engine.ts'

/** One run of a daemon. */
export interface TransferDaemon {
  readonly id: NodeId
  readonly engine: FaultyEngine
  readonly view: () => ClusterView
}

interface SimulatedTransfersDeps extends TransferDaemon {
  /** Its timers stop when the daemon crashes. */
  readonly clock: Clock
  /** Null if that node is down or cut off. After a restart, it is another object. */
  readonly reach: (node: NodeId) => TransferDaemon | null
  readonly publish: (key: string, value: Json | null) => void
  readonly onChanged: (name: string) => void
  readonly copies: IncomingCopies
  /** The manager through which a backup is read now. */
  readonly proxy: () => NodeId | undefined
  /** Called as the destination begins a step. If it returns false, the transfer fails as on a full disk. */
  readonly onStep: (step: TransferStep) => boolean
}

/** The steps of a destination. In a move, `installing` includes the final copy. */
export const transferSteps = [
  'preparing',
  'copying',
  'copied',
  'stopping',
  'installing',
  'installed',
] as const
export type TransferStep = (typeof transferSteps)[number]

/** What every backup holds. */
export const backupData = 'the backup'

/** `transfer.json` and `incoming` of one transfer. They outlast the daemon. */
interface IncomingCopy {
  id: string
  /** That of the catalog when the copy began. */
  readonly index: number
  step: 'copying' | 'copied' | 'installing' | 'installed'
  /** The blocks that have arrived, and how many of them are flushed. */
  blocks: number
  flushedBlocks: number
  /** By name: what the installation has replaced. */
  readonly replaced: Map<string, FakeVolume | undefined>
}

/** The copies on one machine, by the id of their first attempt. */
export type IncomingCopies = Map<string, IncomingCopy>

/** A power cut drops what was not flushed. */
export function dropUnwritten(copies: IncomingCopies): void {
  for (const copy of copies.values()) copy.blocks = copy.flushedBlocks
}

class Interruption extends Error {}

const totalBlocks = 8
/** A stream outlasts a shorter silence. */
const maxSilenceMs = 22_000

const periodMs = 300

/** Receives the transfers to one daemon, and retires the copies that have left it. */
export function receiveTransfers(deps: SimulatedTransfersDeps): void {
  const transfers = new SimulatedTransfers(deps)
  deps.clock.every(periodMs, () => transfers.update())
}

class SimulatedTransfers {
  readonly #deps: SimulatedTransfersDeps
  readonly #started = new Set<string>()

  constructor(deps: SimulatedTransfersDeps) {
    this.#deps = deps
  }

  update(): void {
    const { id, view, engine, publish, onChanged } = this.#deps
    const wanted = transfersOf(view().catalog).filter(({ transfer }) => transfer.To === id)
    for (const started of this.#started) {
      if (wanted.some(({ transfer }) => transfer.Id === started)) continue
      this.#started.delete(started)
      publish(transferRecordKey(started), null)
    }
    for (const [firstId, copy] of this.#deps.copies) {
      if (wanted.some(({ transfer }) => firstIdOf(transfer) === firstId)) continue
      const last = volumesOf(view().catalog).find(({ body }) => body.LastTransfer?.Id === copy.id)
      // A catalog that is older than the transfer decides nothing.
      if (view().catalog.index <= copy.index) continue
      this.#deps.copies.delete(firstId)
      if (last === undefined || last.body.LastTransfer?.Error !== undefined) this.#undo(copy)
    }
    for (const running of wanted) {
      if (!this.#started.has(running.transfer.Id)) void this.#receive(running)
    }
    for (const volume of volumesOf(view().catalog)) {
      const copy = engine.disk.volumes.get(volume.name)
      const isOld =
        copy?.marker?.id === volume.id && copy.marker.epoch === volume.body.OldCopies?.[id]
      if (!isOld || volume.home === id || isInUse(engine, volume)) continue
      engine.disk.volumes.set(volume.name, { data: '' })
      onChanged(volume.name)
    }
  }

  /** It leaves a volume alone that has become the valid one, or has been changed, since. */
  #undo({ replaced }: IncomingCopy): void {
    const { engine, view, id, onChanged } = this.#deps
    for (const [name, former] of replaced) {
      const { marker, isUnconfirmed } = engine.disk.volumes.get(name) ?? {}
      const volume = marker && volumeById(view().catalog, marker.id)
      if (!isUnconfirmed || (volume?.home === id && volume.epoch >= (marker?.epoch ?? 0))) continue
      engine.disk.volumes.set(name, former ?? { data: '' })
      onChanged(name)
    }
    replaced.clear()
  }

  async #receive(running: RunningTransfer): Promise<void> {
    const { Id } = running.transfer
    this.#started.add(Id)
    const report = (stage: TransferRecord['stage'], more: Partial<TransferRecord> = {}): void => {
      const copiedBytes = this.#deps.copies.get(firstIdOf(running.transfer))?.blocks ?? 0
      const record = { stage, error: '', copiedBytes, totalBytes: totalBlocks, ...more }
      if (this.#started.has(Id)) this.#deps.publish(transferRecordKey(Id), toJson(record))
    }
    try {
      await this.#copy(running, report)
      report('installed')
      this.#deps.onStep('installed')
    } catch (error) {
      report('failed', { error: String(error), isInterrupted: error instanceof Interruption })
    }
  }

  async #copy(
    { transfer, volumes }: RunningTransfer,
    report: (stage: TransferRecord['stage']) => void,
  ): Promise<void> {
    const { clock, reach, engine, view, onChanged, copies, proxy, onStep } = this.#deps
    const isMove = transfer.Source.Kind === 'node'
    const earlier = copies.get(firstIdOf(transfer))
    if (earlier?.id === transfer.Id && earlier.step === 'installed') return
    const hasBegun = earlier?.id === transfer.Id || transfer.Phase !== 'copying'
    if (hasBegun && (isMove || earlier?.step === 'installing')) throw new Interruption('restarted')
    const phaseIn = ({ catalog }: ClusterView): string | undefined => {
      const current = volumeById(catalog, volumes[0]?.id ?? '')?.body.Transfer
      return current?.Id === transfer.Id ? current.Phase : undefined
    }
    const pause = async (): Promise<void> => {
      await sleep(clock, periodMs)
      if (phaseIn(view()) === undefined) throw new Error('the attempt has ended')
    }
    const begin = (step: TransferStep): Promise<void> => {
      if (!onStep(step)) throw new Error('the disk is full')
      return pause()
    }
    report('preparing')
    await begin('preparing')
    const from = isMove ? volumes[0]?.home : proxy()
    const source = from ? reach(from) : null
    /** Waits out a silence, as TCP does. A restart of the source ends the stream. */
    const hear = async (): Promise<TransferDaemon> => {
      for (let silentMs = 0; source !== null && silentMs < maxSilenceMs; silentMs += periodMs) {
        if (reach(source.id) === source) return source
        if (reach(source.id) !== null) break
        await pause()
      }
      throw new Interruption('the stream broke')
    }
    if (isMove) await hear()
    const copy = copies.getOrInsert(firstIdOf(transfer), {
      id: transfer.Id,
      index: view().catalog.index,
      step: 'copying',
      blocks: 0,
      flushedBlocks: 0,
      replaced: new Map(),
    })
    this.#undo(copy)
    copy.id = transfer.Id
    copy.step = 'copying'
    while (copy.blocks < totalBlocks) {
      await (copy.blocks === totalBlocks / 2 ? begin('copying') : pause())
      await hear()
      copy.blocks++
      report('copying')
    }
    copy.flushedBlocks = copy.blocks
    copy.step = 'copied'
    report('copied')
    await begin('copied')
    while (phaseIn(view()) === 'copying') await pause()
    await begin('stopping')
    const isStopped = (home: TransferDaemon): boolean =>
      phaseIn(home.view()) !== undefined &&
      volumes.every(({ id }) => haveTasksEnded(home.view(), id, home.id))
    while (isMove ? !isStopped(await hear()) : phaseIn(view()) !== 'installing') await pause()
    const data = volumes.map((volume) =>
      isMove && source ? readFinal(source, volume) : backupData,
    )
    if (isMove) await begin('installing').then(hear)
    if (volumes.some((it) => isInUse(engine, it))) throw new Error('a container uses the volume')
    copy.step = 'installing'
    for (const [at, { id, name, epoch }] of volumes.entries()) {
      copy.replaced.set(name, engine.disk.volumes.get(name))
      const marker = { id, epoch: epoch + 1 }
      engine.disk.volumes.set(name, { data: data[at] ?? '', marker, isUnconfirmed: true })
      onChanged(name)
    }
    if (!isMove) await begin('installing')
    copy.step = 'installed'
  }
}

function readFinal({ engine }: TransferDaemon, volume: VolumeView): string {
  const isValid = findDataFault(volume, engine.disk.recordOf(volume.name)) === null
  if (!isValid || isInUse(engine, volume)) throw new Error('no final copy')
  return engine.disk.volumes.get(volume.name)?.data ?? ''
}

const isInUse = ({ disk }: FaultyEngine, { name }: VolumeView): boolean => disk.isInUse(name)
