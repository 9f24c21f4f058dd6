// The place and the state of a volume's copy in a restore point. Backups read that copy too.
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { z } from 'zod'
import { parseJsonObject } from '#mesh/base/json.ts'
import { ifExists } from '#mesh/storage/fs-disk.ts'
import type { VolumePaths } from './volume-files.ts'

/** Returns the folder in a volume's directory that has the copy, the copy itself, and the file of its state. */
export function copyPathsOf({ directory }: VolumePaths): Record<'root' | 'data' | 'state', string> {
  const root = join(directory, 'restore-point')
  return { root, data: join(root, 'data'), state: join(root, 'state.json') }
}

const stateSchema = z.object({
  /** The `RestorePoint.Id` for which the copy is finished. */
  finishedFor: z.string().optional(),
  /** The `RestorePoint.Id` whose data the volume has got back. */
  installedFor: z.string().optional(),
  /** The boot in which the copy is being changed. A later boot may have lost some of that. */
  changingInBoot: z.string().optional(),
})

/** What a copy is good for. `finishedFor` goes before any file of the copy changes. */
export type CopyState = z.infer<typeof stateSchema>

/** Reads the state of a volume's copy. It is empty if there is none. */
export async function readCopyState(paths: VolumePaths): Promise<CopyState> {
  const text = await ifExists(readFile(copyPathsOf(paths).state, 'utf8'))
  return stateSchema.safeParse(parseJsonObject(text ?? '')).data ?? {}
}
