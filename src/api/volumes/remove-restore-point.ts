// Removes a restore point by the copy that one of its volumes lists. The homes then delete all of its copies.
import { listOf } from '#model/formats/words.ts'
import {
  restorePointFolder,
  restorePointsOf,
  storeRestorePoint,
} from '#model/volumes/restore-point.ts'
import { retryOnContention, type ApiContext } from '../server/api-context.ts'
import { conflict, notFound } from '../server/api-error.ts'
import { selectVolumes } from './lookup.ts'

/**
 * @param reference - `NAME@NODE`.
 * @returns A warning that names the other volumes of the restore point.
 * @throws ApiError 404, or 409 while it is being made or returned to.
 */
export const removeRestorePoint = (
  context: ApiContext,
  reference: string,
  folder: string,
): Promise<string[]> =>
  retryOnContention(context, async (view) => {
    const { homes } = selectVolumes(view, reference)
    const [id, point] =
      restorePointsOf(view.catalog).find(([, it]) => restorePointFolder(it) === folder) ?? []
    const own = point?.Volumes.find(({ ID }) => homes.some((volume) => volume.id === ID))
    if (id === undefined || point === undefined || own === undefined) {
      throw notFound('volume', `${reference}/${folder}`)
    }
    if (point.Phase !== 'ready') throw conflict(`the restore point of ${own.Name} is in use`)

    const changes = [storeRestorePoint(view.catalog, id, null) ?? []].flat()
    await context.write(changes, { isEssential: true })
    const others = point.Volumes.filter((it) => it !== own).map(({ Name }) => Name)
    return others.length === 0 ? [] : [`that restore point is also gone for ${listOf(others)}`]
  })
