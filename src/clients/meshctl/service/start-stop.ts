// `service start|stop`, which remove and set the label `mesh.stopped`, and `service wake`.
import { retryOutOfSequence } from '../../api-client/client-error.ts'
import { dependsOn } from '#model/dependencies.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import { trafficSettingsOf } from '#model/labels/traffic-labels.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { withStopped } from '#model/service.ts'
import { forEachItem, printWarnings, type Session } from '../session/session.ts'
import { convergeEach } from '../rollout/converge.ts'
import type { ServiceChange } from '../rollout/convergence.ts'
import { waitOptions, type WaitFlags } from '../rollout/wait.ts'
import { findService } from './find-service.ts'
import { expandStacks } from './stack-names.ts'
import {
  batchesOf,
  findInStopOrder,
  waitForDependents,
  waitUntilStarted,
  waitUntilStopped,
} from './stop-order.ts'

/**
 * Starts or stops the named services in the order of their dependencies, and then waits for them unless
 * `--detach` is set. A stop waits for a service's dependents even then, because they may still write to it.
 *
 * @param targets - Names, or services that the command has just read.
 */
export async function setServicesState(
  action: 'start' | 'stop',
  session: Session,
  targets: readonly (string | ApiService)[],
  flags: WaitFlags,
): Promise<void> {
  const options = waitOptions(flags)
  const isStop = action === 'stop'
  const { groups, services } = await findInStopOrder(session, targets)
  const changes = new Map<string, ServiceChange>()

  const setState = async (name: string): Promise<[ApiService, ServiceChange]> => {
    const service = services.get(name) ?? (await findService(session, name))
    if (isStop) await waitForDependents(session, service, services.values(), flags)
    else if (flags.detach !== true) {
      const started = [...services.values()].filter(({ ID }) => changes.get(ID) === 'scale')
      await waitUntilStarted(
        session,
        started.filter(({ Spec }) => dependsOn(service.Spec, Spec)),
      )
    }

    const isChange = await setStopped(session, service.ID, isStop)
    return [service, isChange ? 'scale' : 'none']
  }

  await forEachItem(batchesOf(isStop ? groups : groups.toReversed()), session, async (batch) => {
    // The writes run together, and their names and errors are printed in order.
    const writes = batch.map(setState)
    await Promise.allSettled(writes)
    await forEachItem(writes, session, async (write) => {
      const [{ ID, Spec }, change] = await write
      if (changes.get(ID) !== 'scale') changes.set(ID, change)
      session.io.out(`${Spec.Name}\n`)
    })
  })

  if (flags.detach === true) return
  await convergeEach(session, changes, options)
  // People stop a service in order to copy its data.
  const hint = 'see their state with `meshctl service ps`'
  if (isStop) await waitUntilStopped(session, [...services.values()], flags, hint)
}

/** Sets or removes the label, and returns whether that was a change. */
const setStopped = (session: Session, id: string, wanted: boolean): Promise<boolean> =>
  retryOutOfSequence(async () => {
    // A service that waits for its turn in a release is then to stay stopped.
    const { Version, Spec, Inactive } = await findService(session, id)
    if (isStopped(Spec.Labels) === wanted && Inactive === undefined) return false
    const spec = withStopped(Spec, wanted)
    printWarnings(session, await session.client.updateService(id, Version.Index, { spec }))
    return true
  })

/** Wakes the named services, and then waits for their tasks unless `--detach` is set. */
export async function wakeServices(
  session: Session,
  names: readonly string[],
  flags: WaitFlags,
): Promise<void> {
  const options = waitOptions(flags)
  const selected = await expandStacks(session, names, {
    appliesTo: ({ Spec }) => trafficSettingsOf(Spec.Labels ?? {}).sleep !== null,
    noun: 'service with mesh.sleep',
  })

  const woken = new Map<string, ServiceChange>()
  await forEachItem(selected, session, async (name) => {
    const { ID, Spec } = await findService(session, name)
    await session.client.call('POST /services/{}/wake', ID)
    woken.set(ID, 'none')
    session.io.out(`${Spec.Name}\n`)
  })
  if (flags.detach === true) return
  await convergeEach(session, woken, options)
}
