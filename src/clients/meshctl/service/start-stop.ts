// `service start|stop`, which remove and set the label `mesh.stopped`, and `service wake`.
import { retryOutOfSequence } from '../../api-client/client-error.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import { trafficSettingsOf } from '#model/labels/traffic-labels.ts'
import { withStopped } from '#model/service.ts'
import { forEachItem, printWarnings, type Session } from '../session/session.ts'
import { converge } from '../rollout/converge.ts'
import type { ServiceChange } from '../rollout/convergence.ts'
import { waitOptions, type WaitFlags } from '../rollout/wait.ts'
import { findService } from './service.ts'
import { expandStacks } from './stack-names.ts'

/** Starts or stops the named services, and then waits for them unless `--detach` is set. */
export async function setServicesState(
  action: 'start' | 'stop',
  session: Session,
  names: readonly string[],
  flags: WaitFlags,
): Promise<void> {
  const options = waitOptions(flags)
  const changes = new Map<string, ServiceChange>()
  await forEachItem(names, session, (name) =>
    retryOutOfSequence(async () => {
      const { ID, Version, Spec } = await findService(session, name)
      const isChange = isStopped(Spec.Labels) !== (action === 'stop')
      if (isChange) {
        const spec = withStopped(Spec, action === 'stop')
        printWarnings(session, await session.client.updateService(ID, Version.Index, { spec }))
      }
      changes.getOrInsert(ID, isChange ? 'scale' : 'none')
      session.io.out(`${Spec.Name}\n`)
    }),
  )

  if (flags.detach === true) return
  await forEachItem([...changes], session, ([id, change]) => converge(session, id, options, change))
}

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

  const ids = new Set<string>()
  await forEachItem(selected, session, async (name) => {
    const { ID, Spec } = await findService(session, name)
    await session.client.call('POST /services/{}/wake', ID)
    ids.add(ID)
    session.io.out(`${Spec.Name}\n`)
  })
  if (flags.detach === true) return
  await forEachItem([...ids], session, (id) => converge(session, id, options, 'none'))
}
