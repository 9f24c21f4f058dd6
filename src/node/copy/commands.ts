// Runs several programs from one launcher. A launcher costs ten times as much as rsync does for a small volume.
import { lstat, rmdir, unlink } from 'node:fs/promises'
import type { ProgramJob } from '#platform/kernel/sandbox/program-job.ts'
import { findProgram, runProgram } from '#platform/runtime/run-program.ts'
import { failureOf, missingProgram, type CopyProgram } from './programs.ts'

/** One run of a program, with all that it may use. */
export interface CopyCommand {
  readonly program: CopyProgram
  readonly args: readonly string[]
  readonly job: ProgramJob
  /** Exit codes besides 0 after which the next command runs. */
  readonly allowedCodes?: readonly number[]
}

/** What one launcher starts: a command, or a shell with its script. */
interface Launch extends Omit<CopyCommand, 'program'> {
  readonly program: string
  readonly input?: readonly string[]
}

interface CommandOptions {
  readonly signal: AbortSignal
  /** Receives the standard output, one character for each byte. */
  readonly onOutput?: (text: string) => void
}

/** Most bytes of the jobs that one launcher gets. They are one argument, which may have 128 KiB. */
const maxJobBytes = 100_000

/** The script's exit code after a command has ended with an allowed code. */
const toleratedCode = 99

/**
 * The start of the script. An abort and the end of the daemon send SIGINT only to the shell, which takes
 * a signal only while it waits for a command in the background.
 */
const preamble = `
trap 'trap "" TERM; kill 0; wait; exit 130' INT
result=0
run() {
  allowed=$1; shift
  "$@" & wait $!; code=$?
  case " $allowed " in *" $code "*) result=${toleratedCode} ;; *) [ $code = 0 ] || exit 1 ;; esac
}`

/**
 * Runs commands in their order, until one fails. Each may use what any of them needs, so they must not be of
 * different volumes if a task can change a folder that they read: it could lead a program through a link.
 *
 * @returns Whether every command has ended with 0.
 * @throws MeshError `volume/copy-failed`, or the reason of `signal`. Nothing writes afterwards.
 */
export async function runCommands(
  commands: readonly CopyCommand[],
  { signal, onOutput }: CommandOptions,
): Promise<boolean> {
  const paths = new Map<CopyProgram, string>()
  for (const program of new Set(commands.map((it) => it.program))) {
    const path = await findProgram(program)
    if (path === null) throw missingProgram(program)
    paths.set(program, path)
  }

  const output = (chunk: Buffer): void => onOutput?.(chunk.toString('latin1'))
  let isClean = true
  for (const batch of batchesOf(commands)) {
    const launch: Launch = batch.length === 1 && batch[0] ? batch[0] : scriptOf(batch, paths)
    const { program, args, job, allowedCodes = [], input } = launch
    const exit = await runProgram(program, args, { signal, job, input, output })
    if (exit.code !== 0 && !allowedCodes.includes(exit.code ?? -1)) throw failureOf(program, exit)
    isClean &&= exit.code === 0
  }
  return isClean
}

/** Like `removeTree`, from one launcher. The folders must be meshd's own, and may be missing. */
export async function removeTrees(folders: readonly string[]): Promise<void> {
  const existing = []
  for (const folder of folders) {
    const found = await lstat(folder).catch(() => null)
    if (found?.isDirectory()) existing.push(folder)
    else if (found) await unlink(folder)
  }

  const commands = existing.map((folder): CopyCommand => ({
    program: 'find',
    args: [folder, '-xdev', '-mindepth', '1', '-delete'],
    job: { access: 'change', write: [folder] },
  }))
  await runCommands(commands, { signal: new AbortController().signal })
  for (const folder of existing) await rmdir(folder)
}

/** Returns the run of a shell that runs the commands. */
function scriptOf(
  commands: readonly CopyCommand[],
  paths: ReadonlyMap<CopyProgram, string>,
): Launch {
  const lines = commands.map(({ program, args, allowedCodes = [] }) => {
    const words = [allowedCodes.join(' '), paths.get(program) ?? program, ...args]
    return `run ${words.map(quote).join(' ')}`
  })
  return {
    program: 'sh',
    args: ['-s'],
    job: { ...jobOfAll(commands), programs: [...paths.values()] },
    allowedCodes: [toleratedCode],
    input: [[preamble, ...lines, 'exit $result\n'].join('\n')],
  }
}

const quote = (word: string): string => `'${word.replaceAll("'", String.raw`'\''`)}'`

function batchesOf(commands: readonly CopyCommand[]): CopyCommand[][] {
  const batches: CopyCommand[][] = []
  let bytes = Infinity
  for (const command of commands) {
    const added = Buffer.byteLength(JSON.stringify(command.job))
    if (bytes + added > maxJobBytes) {
      batches.push([])
      bytes = 0
    }
    batches.at(-1)?.push(command)
    bytes += added
  }
  return batches
}

/** Returns the job that allows all of the commands. Where they differ in access, one of them copies. */
function jobOfAll(commands: readonly CopyCommand[]): ProgramJob {
  const jobs = commands.map(({ job }) => job)
  const [access = 'none', other] = new Set(jobs.map((job) => job.access))
  return {
    access: other === undefined ? access : 'copy',
    read: [...new Set(jobs.flatMap(({ read = [] }) => read))],
    write: [...new Set(jobs.flatMap(({ write = [] }) => write))],
  }
}
