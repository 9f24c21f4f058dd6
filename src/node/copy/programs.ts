// Runs the distribution's programs that read and write whole directory trees.
import { lstat, rmdir, stat, statfs, unlink } from 'node:fs/promises'
import { asData, MeshError } from '#mesh/base/mesh-error.ts'
import { advise, namedRemedy, type Remedy } from '#model/remedies.ts'
import { localRemedy } from '../host/system-traits.ts'
import type { ProgramJob } from '#platform/kernel/sandbox/program-job.ts'
import { runProgram, type ProgramExit, type ProgramOptions } from '#platform/runtime/run-program.ts'
import { keepingTests, sparingTests, type TreeParts } from './exclusions.ts'

interface CopyProgramOptions extends Pick<ProgramOptions, 'onChannel'> {
  readonly signal: AbortSignal
  /**
   * The files and the access to which the program is confined. Null for a run that reads no file of
   * a task.
   */
  readonly job: ProgramJob | null
  /** Receives the standard output, one character for each byte. */
  readonly onOutput?: (text: string) => void
  /** Exit codes besides 0 that count as success. */
  readonly allowedCodes?: readonly number[]
}

const packageOf = {
  rsync: 'rsync',
  find: 'findutils',
  xargs: 'findutils',
  cp: 'coreutils',
  dd: 'coreutils',
  du: 'coreutils',
  sync: 'coreutils',
  touch: 'coreutils',
} as const
const maxErrorLength = 400

/** The name of a program that copies use. */
export type CopyProgram = keyof typeof packageOf

/** An expected failure of a copy. `reason` is a sentence for the operator. */
export const copyFault = (reason: string, remedy?: Remedy): MeshError =>
  new MeshError({ code: 'volume/copy-failed', reason, ...advise(remedy) })

/** The failure of a copy for which this node lacks a program. */
export const missingProgram = (program: CopyProgram): MeshError =>
  copyFault(`${program} is not installed`, localRemedy(namedRemedy('install', packageOf[program])))

/** The failure of a program, in its own words if it has printed any. */
export function failureOf(subject: string, { errors, ending }: ProgramExit): MeshError {
  const text = asData(errors).replaceAll(/\s+/g, ' ').trim().slice(0, maxErrorLength)
  return copyFault(text || `${subject} ${ending}`)
}

/**
 * Runs a program to its end. After an abort it still waits for that, so that nothing writes later.
 *
 * @throws MeshError `volume/copy-failed`, also if the program is missing; or the reason of `signal`.
 */
export async function runCopyProgram(
  program: CopyProgram,
  args: readonly string[],
  { signal, job, onOutput, onChannel, allowedCodes = [] }: CopyProgramOptions,
): Promise<void> {
  const output = (chunk: Buffer): void => onOutput?.(chunk.toString('latin1'))
  const exit = await runProgram(program, args, {
    signal,
    output,
    onChannel,
    ...(job && { job }),
  })
  if (exit.code === 0 || allowedCodes.includes(exit.code ?? -1)) return
  throw exit.cause === 'missing' ? missingProgram(program) : failureOf(program, exit)
}

/** Returns the job of a program that lists the files of a folder. */
export const listing = (folder: string): ProgramJob => ({ access: 'list', read: [folder] })

/** Returns the short output of a program that walks the tree at `path`. It throws as `runCopyProgram`. */
export async function queryTree(
  program: 'du' | 'find',
  args: readonly string[],
  path: string,
  signal: AbortSignal,
): Promise<string> {
  let output = ''
  const onOutput = (text: string): void => void (output += text)
  // It exits with 1 if a file disappears meanwhile.
  await runCopyProgram(program, args, { signal, job: listing(path), onOutput, allowedCodes: [1] })
  return output
}

/** Calls syncfs(2) for the file system that holds `path`. */
export const syncFileSystem = (path: string, signal: AbortSignal): Promise<void> =>
  syncFileSystems([path], signal)

/** Calls syncfs(2) once for each file system that holds one of the paths. */
export async function syncFileSystems(
  paths: readonly string[],
  signal: AbortSignal,
): Promise<void> {
  const byDevice = new Map<number, string>()
  for (const path of paths) byDevice.set((await stat(path)).dev, path)
  if (byDevice.size === 0) return
  await runCopyProgram('sync', ['--file-system', ...byDevice.values()], { signal, job: null })
}

/**
 * Returns the bytes that a tree takes on its disk. Holes and further hard links do not count.
 *
 * @param flags - Further options of `du`.
 * @throws MeshError `volume/copy-failed`.
 */
export async function diskUsage(
  path: string,
  signal: AbortSignal,
  flags: readonly string[] = [],
): Promise<number> {
  const output = await queryTree('du', ['-s', '-B1', ...flags, path], path, signal)
  const bytes = Number(/^\d+(?=\t)/m.exec(output)?.[0])
  if (Number.isNaN(bytes)) throw copyFault(`cannot read ${path}`)
  return bytes
}

/**
 * Deletes a folder with a task's files, but nothing on another file system, and follows no link.
 * Node's `rm` would hold all names in memory, keep its few threads busy, and fail beyond `PATH_MAX`.
 *
 * @throws MeshError `volume/copy-failed`, or the error of the file system. A missing path is none.
 */
export async function removeTree(
  path: string,
  signal = new AbortController().signal,
): Promise<void> {
  const found = await lstat(path).catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'ENOENT' && error.code !== 'ENOTDIR') throw error
  })
  if (found === undefined) return
  if (!found.isDirectory()) return unlink(path)
  await rmdir(path).catch(async () => {
    await emptyFolder(path, signal)
    await rmdir(path)
  })
}

/**
 * Like `removeTree`, but the folder itself stays, and so do the `spared` parts. It may be a mount point or a link.
 *
 * @param mounts - The mount points in the folder. They stay, and are emptied too.
 */
export function emptyFolder(
  path: string,
  signal: AbortSignal,
  spared: TreeParts = [],
  mounts: TreeParts = [],
): Promise<void> {
  const job = { access: 'change', write: [path] } as const
  const tests = [...sparingTests(path, spared), ...keepingTests(path, mounts)]
  const reach = mounts.length === 0 ? ['-xdev'] : []
  const args = ['-H', path, ...reach, '-mindepth', '1', ...tests, '-delete']
  return runCopyProgram('find', args, { signal, job })
}

const maxReserveBytes = 1024 ** 3

/**
 * The bytes that a copy may add at `path`. It leaves 5 % of the file system, but at most 1 GiB, to
 * the tasks. Negative if less than that is free.
 */
export async function usableBytes(path: string): Promise<number> {
  const { bavail, blocks, bsize } = await statfs(path)
  return Math.floor(bavail * bsize - Math.min(maxReserveBytes, (blocks * bsize) / 20))
}

/** The bytes that are free at `path`, with the reserve. */
export async function freeBytes(path: string): Promise<number> {
  const { bavail, bsize } = await statfs(path)
  return bavail * bsize
}
