import { memoize } from '../catalog-object.ts'
import { jsonEqual } from '../json-equal.ts'
import type { EdgeSettings } from './settings.ts'

let lastStatic: EdgeSettings | undefined

/**
 * Returns the settings without the dynamic file. The result keeps its identity while only that file
 * changes, so what is derived from the result can be cached by it.
 */
export const staticSettingsOf: (settings: EdgeSettings) => EdgeSettings = memoize(
  ({ Dynamic: _file, ...others }: EdgeSettings) => {
    if (lastStatic === undefined || !jsonEqual(lastStatic, others)) lastStatic = others
    return lastStatic
  },
)
