// Runs the distribution's programs that read and write whole directory trees.
import { spawn } from 'node:child_process'
import { statfs } from 'node:fs/promises'
import { MeshError, withRemedy } from '#mesh/base/mesh-error.ts'

interface ProgramOptions {
  readonly signal: AbortSignal
  readonly cwd?: string
  /** Receives the standard output, one character for each byte. */
  readonly onOutput?: (text: string) => void
  /** Exit codes besides 0 that count as success. */
  readonly allowedCodes?: readonly number[]
}

const packageOf = {
  rsync: 'rsync',
  find: 'findutils',
  du: 'coreutils',
  sync: 'coreutils',
  rm: 'coreutils',
} as const
const maxErrorLength = 400

/** An expected failure of a copy. `reason` is a sentence for the operator. */
export const copyFault = (reason: string, hint?: string): MeshError =>
  new MeshError({ code: 'volume/copy-failed', reason, hint })

/**
 * Runs a program to its end. After an abort it still waits for that, so that nothing writes later.
 *
 * @throws MeshError `volume/copy-failed`, also if the program is missing; or the reason of `signal`.
 */
export async function runProgram(
  program: keyof typeof packageOf,
  args: readonly string[],
  { signal, cwd, onOutput, allowedCodes = [] }: ProgramOptions,
): Promise<void> {
  signal.throwIfAborted()
  const child = spawn(program, args, {
    cwd,
    env: { PATH: process.env['PATH'], LC_ALL: 'C' },
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  const kill = (): void => void child.kill()
  signal.addEventListener('abort', kill)
  let errors = ''
  const failure = await new Promise<string | null>((resolve) => {
    child.once('error', ({ code, message }: NodeJS.ErrnoException) => {
      const missing = withRemedy(`${program} is not installed`, `apt install ${packageOf[program]}`)
      resolve(code === 'ENOENT' ? missing : message)
    })
    // Without free descriptors, the child has no pipes.
    if (child.pid === undefined) return
    child.stdout.setEncoding('latin1').on('data', (text: string) => onOutput?.(text))
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      if (errors.length < maxErrorLength) errors += text
    })
    child.once('close', (code, signalName) => {
      const text = errors.replaceAll(/\s+/g, ' ').trim().slice(0, maxErrorLength)
      const isSuccess = code === 0 || allowedCodes.includes(code ?? -1)
      resolve(isSuccess ? null : text || `${program} ended with ${signalName ?? code}`)
    })
  })
  signal.removeEventListener('abort', kill)
  signal.throwIfAborted()
  if (failure !== null) throw copyFault(failure)
}

/** Calls syncfs(2) for the file system that holds `path`. */
export const syncFileSystem = (path: string, signal: AbortSignal): Promise<void> =>
  runProgram('sync', ['--file-system', path], { signal })

/** The bytes that a tree takes on its disk. Holes and further hard links do not count. */
export async function diskUsage(path: string, signal: AbortSignal): Promise<number> {
  let output = ''
  const onOutput = (text: string): void => void (output += text)
  // It exits with 1 if a file disappears meanwhile.
  await runProgram('du', ['-s', '-B1', path], { signal, onOutput, allowedCodes: [1] })
  const bytes = Number.parseInt(output, 10)
  if (Number.isNaN(bytes)) throw copyFault(`cannot read ${path}`)
  return bytes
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
