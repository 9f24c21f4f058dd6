// `service start|stop`, which remove and set the label `mesh.stopped`.
import { retryOutOfSequence } from '../../api-client/client-error.ts'
import { isStopped, stoppedLabel } from '#model/labels/mesh-labels.ts'
import { forEachItem, printWarnings, type Session } from '../session/session.ts'
import { converge } from '../rollout/converge.ts'
import { waitOptions, type WaitFlags } from '../rollout/wait.ts'
import { findService } from './service.ts'

/** Starts or stops all services, and then waits for them unless `--detach` is set. */
export async function setServicesState(
  action: 'start' | 'stop',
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
