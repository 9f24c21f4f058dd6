// Keeps restored data from meeting a release that did not write it.
import type { ChangedImage } from '#model/backup/image-sets.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import type { VolumeRestorePlan } from '#model/responses/recovery.ts'
import { imageLabel } from '#model/service.ts'
import { retryOutOfSequence } from '../../api-client/client-error.ts'
import { refusalFor } from '../access/risk-texts.ts'
import { shortImage } from '../output/format.ts'
import type { WaitFlags } from '../rollout/wait.ts'
import { findService } from '../service/find-service.ts'
import { setServicesState } from '../service/start-stop.ts'
import { printWarnings, type Session } from '../session/session.ts'
import { describeChangedImage } from './describe-restore.ts'
import type { RestoreFlags } from './restore-mount.ts'

const riskId = 'backup:image'

/**
 * Returns the services that the restore is to return to the images of its backups, and prints them.
 *
 * @throws CommandError (conflict) if an image has changed, and the flags do not say what to do.
 */
export function chooseImages(
  session: Session,
  plans: readonly VolumeRestorePlan[],
  { images, accept }: RestoreFlags,
): ChangedImage[] {
  const all = plans.flatMap(({ ChangedImages = [] }) => ChangedImages)
  const changed = [...new Map(all.map((it) => [it.Service, it])).values()]
  const texts = changed.map(describeChangedImage)

  if (images === true) {
    for (const text of texts) session.io.out(`${text}. It stops, and returns to that image.\n`)
    return changed
  }
  if (changed.length > 0 && !accept?.includes(riskId)) {
    const remedy = 'add --images to return the images together with the data'
    throw refusalFor([{ id: riskId, text: texts.join('; '), remedy }])
  }
  printWarnings(session, { Warnings: texts })
  return []
}

/**
 * Runs a restore while the changed services are stopped, and starts them with the saved images. So
 * neither release meets the other's data, also if this command is killed.
 */
export async function withSavedImages(
  session: Session,
  changed: readonly ChangedImage[],
  restore: () => Promise<void>,
  startFlags: WaitFlags = {},
): Promise<void> {
  if (changed.length === 0) return restore()
  const services = await Promise.all(changed.map(({ Service }) => findService(session, Service)))
  const running = services.flatMap(({ Spec }) => (isStopped(Spec.Labels) ? [] : Spec.Name))

  try {
    await setServicesState('stop', session, running, {})
    await restore()
    for (const image of changed) await setImage(session, image)
  } catch (error) {
    const names = services.flatMap(({ Spec, Inactive }) => (Inactive ? [] : Spec.Name)).join(' ')
    const start = names && `, and then run \`meshctl service start ${names}\``
    const warning = `the images and the data may not match, so the services stay stopped; repeat this command${start}`
    printWarnings(session, { Warnings: [warning] })
    throw error
  }
  await setServicesState('start', session, running, startFlags)
}

const setImage = (session: Session, { Service, Saved }: ChangedImage): Promise<void> =>
  retryOutOfSequence(async () => {
    const { ID, Version, Spec } = await findService(session, Service)
    const { TaskTemplate, Labels = {} } = Spec
    const spec = {
      ...Spec,
      Labels: { ...Labels, ...(imageLabel in Labels && { [imageLabel]: shortImage(Saved) }) },
      TaskTemplate: {
        ...TaskTemplate,
        ContainerSpec: { ...TaskTemplate.ContainerSpec, Image: Saved },
      },
    }
    printWarnings(session, await session.client.updateService(ID, Version.Index, { spec }))
  })
