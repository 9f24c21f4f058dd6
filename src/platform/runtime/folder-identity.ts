import { stat } from 'node:fs/promises'

/**
 * Returns a text that is equal for two processes exactly if a path leads both to the same folder of one
 * machine. It is empty if the path is missing.
 */
export const folderIdentityOf = (path: string): Promise<string> =>
  stat(path, { bigint: true }).then(
    ({ dev, ino, birthtimeNs }) => `${dev}:${ino}:${birthtimeNs}`,
    () => '',
  )
