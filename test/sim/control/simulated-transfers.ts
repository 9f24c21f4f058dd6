// The nodes' part of a move, as `src/node/transfer` does it, with a string in place of the files.
import { sleep, type Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import type { Random } from '#mesh/base/random.ts'
import { toJson } from '#model/catalog-object.ts'
import { transferRecordKey, type ClusterView, type TransferRecord } from '#model/observed.ts'
import {
  haveTasksEnded,
  transfersOf,
  type RunningTransfer,
} from '#model/volumes/transfer-groups.ts'
import { findDataFault, volumeById, volumesOf, type VolumeView } from '#model/volumes/volume.ts'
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
  readonly random: Random
  /** Null if that node is down or cut off. After a restart, it is another object. */
  readonly reach: (node: NodeId) => TransferDaemon | null
  readonly publish: (key: string, value: Json | null) => void
  readonly onChanged: (name: string) => void
}

const periodMs = 300

/** Receives the moves to one daemon, and retires the copies that have left it. */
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

  async #receive(running: RunningTransfer): Promise<void> {
    const { Id } = running.transfer
    this.#started.add(Id)
    const report = (stage: TransferRecord['stage'], error = ''): void => {
      const record: TransferRecord = { stage, error, copiedBytes: 0, totalBytes: 0 }
      if (this.#started.has(Id)) this.#deps.publish(transferRecordKey(Id), toJson(record))
    }
    const error = await this.#copy(running, report)
    report(error === null ? 'installed' : 'failed', error ?? '')
  }

  /** Returns why it failed, or null. */
  async #copy(
    { transfer, volumes }: RunningTransfer,
    report: (stage: TransferRecord['stage']) => void,
  ): Promise<string | null> {
    const { clock, random, reach, engine, view, onChanged } = this.#deps
    const home = volumes[0]?.home
    const source = home ? reach(home) : null
    if (transfer.Phase !== 'copying' || source === null) return 'restarted, or cannot connect'
    const hasTransfer = ({ catalog }: ClusterView): boolean =>
      volumes.every(({ id }) => volumeById(catalog, id)?.body.Transfer?.Id === transfer.Id)
    const isBroken = (): boolean => reach(source.id) !== source || !hasTransfer(view())
    report('copying')
    await sleep(clock, random.below(4000))
    if (isBroken() || random.below(8) === 0) return 'the stream broke, or the disk is full'
    report('copied')
    const isStopped = (volume: VolumeView): boolean =>
      hasTransfer(source.view()) && haveTasksEnded(source.view(), volume.id, source.id)
    while (!isBroken() && !volumes.every(isStopped)) await sleep(clock, periodMs)
    if (isBroken() || volumes.some((it) => isInUse(source.engine, it))) return 'no final copy'
    const copies = volumes.map(({ name }) => ({ ...source.engine.disk.volumes.get(name) }))
    const isValid = volumes.every(
      (it) => findDataFault(it, source.engine.disk.recordOf(it.name)) === null,
    )
    await sleep(clock, random.below(2000))
    if (!isValid || isBroken() || volumes.some((it) => isInUse(engine, it))) return 'not installed'
    for (const [at, { id, name, epoch }] of volumes.entries()) {
      engine.disk.volumes.set(name, {
        data: copies[at]?.data ?? '',
        marker: { id, epoch: epoch + 1 },
      })
      onChanged(name)
    }
    return null
  }
}

const isInUse = ({ disk }: FaultyEngine, { name }: VolumeView): boolean => disk.isInUse(name)
