// `service start|stop` and `stack start|stop`, which remove and set the label `mesh.stopped`.
import { retryOutOfSequence } from '../../api-client/client-error.ts'
import { isJob, scheduleOf } from '#model/jobs/job.ts'
import { isStopped, stoppedLabel } from '#model/labels/mesh-labels.ts'
import { forEachItem, printWarnings, type Session } from '../session.ts'
import { converge } from './converge.ts'
import { findService, waitOptions, type WaitFlags } from './service.ts'

type Action = 'start' | 'stop'

/** Starts or stops all services, and then waits for them unless `--detach` is set. */
export async function setServicesState(
  action: Action,
  session: Session,
  names: readonly string[],
  flags: WaitFlags,
): Promise<void> {
  const options = waitOptions(flags)
  const ids: string[] = []
  await forEachItem(names, session, (name) =>
    retryOutOfSequence(async () => {
      const { ID, Version, Spec } = await findService(session, name)
      if (isStopped(Spec.Labels) !== (action === 'stop')) {
        const { [stoppedLabel]: _, ...others } = Spec.Labels ?? {}
        const Labels = action === 'stop' ? { ...others, [stoppedLabel]: 'true' } : others
        printWarnings(
          session,
          await session.client.updateService(ID, Version.Index, { spec: { ...Spec, Labels } }),
        )
      }
      ids.push(ID)
      session.io.out(`${Spec.Name}\n`)
    }),
  )
  if (flags.detach !== true) await forEachItem(ids, session, (id) => converge(session, id, options))
}

/** Starting a job without a schedule would run it again, so such a job is left as it is. */
export async function setStacksState(
  action: Action,
  session: Session,
  stacks: readonly string[],
  flags: WaitFlags,
): Promise<void> {
  const { servicesOfStack } = await import('../stack/stacks.ts')
  const names: string[] = []
  for (const stack of stacks) {
    for (const { Spec } of await servicesOfStack(session, stack)) {
      const isSkipped = action === 'start' && isJob(Spec.Mode) && scheduleOf(Spec) === null
      if (!isSkipped) names.push(Spec.Name)
      else if (isStopped(Spec.Labels))
        session.io.err(
          `job ${Spec.Name} stays stopped; \`meshctl service start ${Spec.Name}\` runs it\n`,
        )
    }
  }
  await setServicesState(action, session, names, flags)
}
