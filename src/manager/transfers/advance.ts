// The leader's state machine of a transfer. `src/node/transfer` does the work between its steps.
import { backoffMs } from '#mesh/base/backoff.ts'
import { isInFuture } from '#mesh/base/clock.ts'
import { generateId, type NodeId } from '#mesh/base/ids.ts'
import { asData, withRemedy } from '#mesh/base/mesh-error.ts'
import { formatRfc3339, parseRfc3339 } from '#model/formats/rfc3339.ts'
import { findAwaited } from '#model/volumes/operations.ts'
import {
  stackRestoreState,
  stacksInRestore,
  volumesInRestore,
} from '#model/volumes/stack-restore.ts'
import {
  completeTransfer,
  failTransfer,
  groupOf,
  transfersOf,
  type RunningTransfer,
} from '#model/volumes/transfer-groups.ts'
import { transferRecordOf } from '#model/volumes/transfer-report.ts'
import { firstIdOf, replicaName, type DrainState, type Transfer } from '#model/volumes/transfer.ts'
import type { Volume, VolumeView } from '#model/volumes/volume.ts'
import { dataRemedies, wordRemedy, type Remedy } from '#model/remedies.ts'
import { nameOf } from '../homes/home-store.ts'
import type { HomeStore } from '../homes/kept-mounts.ts'
import { findAwaitedMember } from './awaited-member.ts'
import { checkDestination, isGone, pickDestination, type TransferPass } from './destination.ts'

type Step =
  | { readonly kind: 'wait' | 'complete' }
  /** `change` is applied to the transfer of each volume. */
  | { readonly kind: 'update'; readonly change: (transfer: Transfer) => Transfer }
  /** The transfer fails. With `isSourceFault`, no other destination would do better. */
  | {
      readonly kind: 'fail'
      readonly error: string
      readonly remedy?: Remedy | undefined
      readonly isSourceFault?: boolean | undefined
    }

/** Tasks stay stopped for at most this long, or for twice the time of the pre-copy. */
const minHoldLimitMs = 15 * 60_000
/**
 * How many times longer the tasks may stay stopped while the data is being installed. Into a mount
 * point or a link, an installation copies both the former and the new data.
 */
const installFactor = 4
const maxUnbegunMs = 50 * 60_000
/** A transfer waits this long for a node, which is enough for a reboot. */
const maxWaitMs = 5 * 60_000
/** How long a drain waits for its destination if another node could take the volume. */
const maxDrainWaitMs = 60_000
/**
 * Attempts in a row without progress after which a transfer fails. With the back-off between them,
 * they take over five minutes.
 */
const maxFailures = 15
const firstResumeMs = 2000
const maxResumeMs = 30_000
/** How often a transfer may stop the tasks in vain before it fails. */
const maxHolds = 5
const firstRetryMs = 15_000
const maxRetryMs = 60 * 60_000
/**
 * Most volumes that a pass edits when it completes several restores on one node. It is far below the
 * size at which a pass is cut, because the volumes of a transfer must change in one write.
 */
const maxJoinedVolumes = 50

/** Takes the next step of each transfer. It needs only the catalog and the destinations' records. */
export function advanceTransfers(pass: TransferPass): void {
  const { store } = pass
  const completedOn = new Set<NodeId>()
  let edited = 0
  for (const running of transfersOf(store.catalog)) {
    const { transfer, volumes } = running
    const step = nextStep(pass, running)
    if (step.kind === 'wait') continue
    if (step.kind === 'complete') {
      // A move checks the node's capacity, so the tasks of an earlier transfer must be assigned first.
      const mayJoin = transfer.Source.Kind !== 'node' && edited + volumes.length <= maxJoinedVolumes
      if (completedOn.has(transfer.To) && !mayJoin) continue
      completedOn.add(transfer.To)
    }
    edited += volumes.length
    for (const { id } of volumes) {
      const volume = store.volumes.get(id)
      const own = volume?.body.Transfer
      if (volume && own) store.volumes.replace(volume, apply(store, volume.body, own, step))
    }
  }
  releaseRestoredStacks(store)
}

/** Lets the tasks of each stack start whose restore has ended. */
function releaseRestoredStacks({ catalog, volumes }: HomeStore): void {
  const ended = stacksInRestore(catalog).filter((it) => stackRestoreState(catalog, it) === 'ended')
  for (const stored of ended.flatMap((stack) => volumesInRestore(catalog, stack))) {
    const volume = volumes.get(stored.id) ?? stored
    const { StackRestore: _ended, ...body } = volume.body
    volumes.replace(volume, body)
  }
}

const fail = (error: string, isSourceFault = false): Step & { kind: 'fail' } => ({
  kind: 'fail',
  error,
  isSourceFault,
})

// oxlint-disable-next-line complexity -- The order of its checks guards data.
function nextStep(pass: TransferPass, running: RunningTransfer): Step {
  const { store } = pass
  const { transfer, volumes } = running
  const { To, Phase, Source, Cause } = transfer
  const record = transferRecordOf(store.observed, transfer)
  const destination = store.node(To)
  if (destination === undefined) return fail('the destination was removed')
  if (destination.runtime !== 'docker') return fail(`${nameOf(store, To)} has no container engine`)

  const isInterrupted = record?.stage === 'failed' && record.isInterrupted === true
  if (record?.stage === 'failed' && !isInterrupted) {
    return { ...fail(record.error, record.isSourceFault), remedy: record.remedy }
  }
  const isInstalled = record?.stage === 'installed' && Phase !== 'copying'
  if (isInstalled && Phase === 'installing' && volumes.some(({ home }) => home === To)) {
    return { kind: 'complete' }
  }

  const home = volumes[0]?.home ?? null
  const isDrained = home === null || store.node(home)?.availability === 'drain'
  if (Phase === 'copying' && Cause === 'drain' && !isDrained) return fail('the drain has ended')
  if (isGone(store, To)) return waitFor(pass, running, To, 'is down')
  const misfit = Source.Kind === 'node' ? findMisfit(pass, running) : null
  if (misfit !== null && !misfit.isTransient) {
    return { ...fail(misfit.error), remedy: misfit.remedy }
  }
  if (isInstalled) return { kind: 'complete' }

  if (Cause !== 'failover' && home !== null && isGone(store, home)) {
    return waitFor(pass, running, home, 'is down')
  }
  if (isInterrupted) return resume(store, running, fail(record.error))
  // A destination that has just restarted has no record either.
  if (Phase === 'copying' && record === undefined && isIgnored(store, transfer)) {
    return waitFor(pass, running, To, 'has not begun it')
  }
  if (transfer.WaitingAt !== undefined) {
    return { kind: 'update', change: ({ WaitingAt: _ended, ...own }) => own }
  }

  // Once the copy is there, the tasks stop. A restore is installed when they have ended.
  if (Phase === 'copying') {
    if (record?.stage !== 'copied' || misfit !== null) return { kind: 'wait' }
    const user = Source.Kind === 'node' ? 'move' : 'restore'
    if (volumes.some((volume) => findAwaited(user, volume))) return { kind: 'wait' }
    // A member may have gone away during the copy. The drain then waits for it, and starts again.
    const first = Cause === 'drain' ? volumes[0] : undefined
    const awaited = first && findAwaitedMember(store, groupOf(store.catalog, first))
    if (awaited) return fail(`${replicaName(awaited)} is away`)
  } else if (hasHeldTooLong(store, transfer)) {
    return fail('it kept the tasks stopped for too long')
  }
  const canInstall = Source.Kind !== 'node' && volumes.every((one) => isUnused(store, one))
  const phase = canInstall || Phase === 'installing' ? 'installing' : 'stopping'
  const change = (own: Transfer): Transfer => ({ HeldAt: store.timestamp, ...own, Phase: phase })
  return phase === Phase ? { kind: 'wait' } : { kind: 'update', change }
}

/**
 * Returns the step of a transfer that needs a node which is down or has not begun: it waits for a
 * limited time, and then fails. Stopped tasks wait for no node. They start again, and the next
 * attempt waits beside them.
 */
function waitFor(pass: TransferPass, running: RunningTransfer, id: NodeId, state: string): Step {
  const { store } = pass
  const { To, Phase, WaitingAt, Cause } = running.transfer
  const failure = fail(`${nameOf(store, id)} ${state}`, id !== To)
  if (store.node(id) === undefined) return failure
  if (Phase !== 'copying') return resume(store, running, failure)
  if (WaitingAt === undefined) {
    return { kind: 'update', change: (own) => ({ ...own, WaitingAt: store.timestamp }) }
  }
  if (hasPassed(store, WaitingAt, maxWaitMs)) return failure
  const [first] = running.volumes
  const isDrainDestination = Cause === 'drain' && id === To
  if (!isDrainDestination || !first || !hasPassed(store, WaitingAt, maxDrainWaitMs)) {
    return { kind: 'wait' }
  }
  const tried = [To, ...(first.body.Drain?.Tried ?? [])]
  const other = pickDestination(pass, groupOf(store.catalog, first, running.volumes), tried)
  return 'reason' in other ? { kind: 'wait' } : failure
}

/** Starts the next attempt, which keeps what has arrived. Returns `failure` if too many were in vain. */
function resume(store: HomeStore, { transfer, volumes }: RunningTransfer, failure: Step): Step {
  const { Resumed: earlier, Phase } = transfer
  const isHeld = Phase !== 'copying'
  // A forced recovery may have brought back a restore that had ended. It must not replace newer data.
  const isForced = volumes.some(({ body, epoch }) => body.ForcedRecovery?.Epoch === epoch)
  const before = earlier?.CopiedBytes ?? 0
  const CopiedBytes = Math.max(before, transferRecordOf(store.observed, transfer)?.copiedBytes ?? 0)
  const Failures = CopiedBytes > before ? 0 : (earlier?.Failures ?? 0) + 1
  const Holds = (earlier?.Holds ?? 0) + Number(isHeld)
  const isExhausted = Failures >= maxFailures || Holds >= maxHolds
  if (isExhausted || (isForced && Phase === 'installing')) return failure

  const delayMs = backoffMs(Failures, firstResumeMs, maxResumeMs)
  if (!isHeld && earlier && !hasPassed(store, earlier.StartedAt, delayMs)) return { kind: 'wait' }
  const Id = generateId(store.random)
  const FirstId = firstIdOf(transfer)
  const Resumed = { FirstId, StartedAt: store.timestamp, CopiedBytes, Failures, Holds }
  const change = ({ HeldAt: _held, WaitingAt: _waiting, ...own }: Transfer): Transfer => ({
    ...own,
    Id,
    Phase: 'copying',
    Resumed,
  })
  return { kind: 'update', change }
}

/**
 * Whether `limitMs` have passed since an RFC 3339 time. That time may come from another clock, so
 * only what this leader has seen pass counts.
 */
function hasPassed(store: HomeStore, since: string, limitMs: number): boolean {
  const { nowMs, leadsSinceMs } = store
  const storedMs = parseRfc3339(since) ?? 0
  const sinceMs = isInFuture(storedMs, nowMs) ? leadsSinceMs : Math.max(storedMs, leadsSinceMs)
  if (nowMs - sinceMs >= limitMs) return true
  store.requeueAt(null, sinceMs + limitMs)
  return false
}

/**
 * Returns why the tasks of a moving volume cannot run at its destination, or null. The move would
 * then only stop them.
 */
function findMisfit(
  pass: TransferPass,
  { transfer: { To }, volumes }: RunningTransfer,
): { readonly error: string; readonly remedy?: Remedy; readonly isTransient: boolean } | null {
  const { store } = pass
  const [first] = volumes
  if (first === undefined) return null
  const group = groupOf(store.catalog, first, volumes)
  const added = group.volumes.find(({ id }) => !volumes.some((volume) => volume.id === id))
  if (added !== undefined) {
    return { error: `its task has begun to use volume ${added.name} too`, isTransient: false }
  }
  const rejection = checkDestination(pass, To, group)
  if (rejection === null) return null
  const error = `${nameOf(store, To)} cannot run ${rejection.reason}`
  return { error, remedy: dataRemedies.fitNode, isTransient: rejection.filter === 'readiness' }
}

/**
 * Whether all tasks of a volume have ended, or its home is gone. A home that is down cannot report
 * the end of its tasks. Only a failover gets here then.
 */
const isUnused = (store: HomeStore, { id, home }: VolumeView): boolean =>
  home === null ||
  isGone(store, home) ||
  store.tasksOn(home).every(({ hasEnded, body }) => hasEnded || !body.KeptVolumes?.includes(id))

/**
 * Whether the destination has left a transfer unbegun for too long. A destination that runs other
 * transfers may let this one wait, because it ends stalled transfers by itself.
 */
function isIgnored(store: HomeStore, { To, StartedAt, Resumed }: Transfer): boolean {
  const { nodes, transfers } = store.observed
  // A new leader may not have the records of that node yet.
  if (!nodes.has(To) || (transfers?.get(To)?.size ?? 0) > 0) return false
  return hasPassed(store, Resumed?.StartedAt ?? StartedAt, maxUnbegunMs)
}

function hasHeldTooLong(store: HomeStore, { StartedAt, HeldAt = '', Phase }: Transfer): boolean {
  const heldAtMs = parseRfc3339(HeldAt) ?? 0
  const copyMs = heldAtMs - (parseRfc3339(StartedAt) ?? 0)
  const limitMs =
    Math.max(minHoldLimitMs, 2 * copyMs) * (Phase === 'installing' ? installFactor : 1)
  return hasPassed(store, HeldAt, limitMs)
}

function apply(store: HomeStore, body: Volume, transfer: Transfer, step: Step): Volume {
  const { timestamp } = store
  if (step.kind === 'update') return { ...body, Transfer: step.change(transfer) }
  if (step.kind !== 'fail') return completeTransfer(store.catalog, body, transfer, timestamp)
  const failed = failTransfer(body, step.error, timestamp, step.remedy)
  if (transfer.Cause !== 'drain') return failed
  const Failures = (body.Drain?.Failures ?? 0) + 1
  const tried = step.isSourceFault ? store.nodes().map(({ id }) => id) : [transfer.To]
  const Drain: DrainState = {
    Reason: withRemedy(asData(step.error), wordRemedy(step.remedy)),
    Tried: [...new Set([...(body.Drain?.Tried ?? []), ...tried])],
    Failures,
    RetryAt: formatRfc3339(store.nowMs + backoffMs(Failures - 1, firstRetryMs, maxRetryMs)),
    MaxBytes: transfer.MaxBytes ?? 0,
  }
  return { ...failed, Drain }
}

/** Whether the destinations at which a drain has failed get another attempt now. */
export function isRetryDue(store: HomeStore, { RetryAt = '' }: DrainState): boolean {
  const waitMs = (parseRfc3339(RetryAt) ?? 0) - store.nowMs
  if (waitMs <= 0 || waitMs > maxRetryMs) return true
  store.requeueAt(null, store.nowMs + waitMs)
  return false
}
