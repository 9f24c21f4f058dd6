// Runs `mesh.backup.dump` in a task. restic 0.14 would store the output of a failed command, so it goes to a file first.
import { open, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { gunzipSync, zstdDecompressSync } from 'node:zlib'
import { sleep } from '#mesh/base/clock.ts'
import { orNull } from '#mesh/base/mesh-error.ts'
import type { BackupRun } from '#model/backup/repository.ts'
import { maskLastLine } from '#model/secrets/output-mask.ts'
import { tasksOfNode, type TaskView } from '#model/task.ts'
import { volumesOfTask, type VolumeView } from '#model/volumes/volume.ts'
import { dataRemedies } from '#model/remedies.ts'
import { lastLineOf } from '../../containers/container-engine.ts'
import { backupFault } from '../restic-errors.ts'
import { createScratch, emptyFault, poll, requireSpace } from './run-context.ts'
import { remedyForExit, shellCommand } from './shell-command.ts'
import { stepDeadline, type BackupContext, type RunItem } from './run-context.ts'

const maxStartWaitMs = 300_000
const maxDumpMs = 6 * 3_600_000
const spaceCheckBytes = 4 << 20
/**
 * The wait before each attempt to dump a task that has just woken, because it runs before its
 * program is ready. The leader counts a start as traffic, so the first delay also dates the dump
 * clearly after that.
 */
const wakeDelaysMs = [8000, 15_000, 45_000]
/** Greatest length of a compressed stream without content. */
const maxEmptyStreamBytes = 64

/**
 * Runs a service's dump command in its task, and writes the output to the file `dump` in a new
 * scratch folder, `parent`.
 *
 * @throws MeshError if the command fails, or prints nothing.
 */
export async function writeDump(
  {
    item,
    volume,
    directory,
  }: { readonly item: RunItem; readonly volume: VolumeView; readonly directory: string },
  { ServiceID, Command, IsWaking }: NonNullable<BackupRun['Dump']>,
  context: BackupContext,
): Promise<{ readonly parent: string; readonly startedAtMs: number }> {
  const { clock, signal } = context
  const last = item.Backups.find(({ IsDump }) => IsDump)
  await requireSpace(directory, last?.Bytes || 1, 'the dump')

  const isUsable = (task: TaskView): boolean =>
    task.serviceId === ServiceID &&
    task.isRunnable &&
    task.state === 'running' &&
    (item.Mount !== undefined ||
      volumesOfTask(context.catalog(), task).some(({ id }) => id === volume.id))
  const findTask = (): Promise<TaskView> =>
    poll(context, maxStartWaitMs, 'no task runs for mesh.backup.dump', () =>
      tasksOfNode(context.catalog(), context.self).find(isUsable),
    )

  const parent = await createScratch(context, volume.name, 'staged')
  let failure: Error | null = null
  const delaysMs = IsWaking ? wakeDelaysMs : [0]
  for (const delayMs of delaysMs) {
    await findTask()
    await sleep(clock, delayMs, signal)
    const task = await findTask()
    const startedAtMs = clock.nowMs()
    failure = await runDump(task, Command, join(parent, 'dump'), context)
    if (failure === null) return { parent, startedAtMs }
  }
  throw failure as Error
}

/**
 * Runs the dump command once, with its output in the file `path`. Returns the failure of the
 * command, or null. Any other failure is thrown.
 */
export async function runDump(
  task: TaskView,
  command: string,
  path: string,
  context: BackupContext,
): Promise<Error | null> {
  using limit = stepDeadline(context, maxDumpMs, 'mesh.backup.dump')
  // An early failure, such as a full disk, also closes the connection to the command.
  using scope = new DisposableStack()
  const ended = scope.adopt(new AbortController(), (it) => it.abort())
  const signal = AbortSignal.any([limit.signal, ended.signal])

  await using file = await open(path, 'w', 0o644)
  const spec = { Cmd: shellCommand(command), Env: [], User: '', WorkingDir: '' }
  const access = await context.taskAccess(task.id)
  const dump = await access.exec({ ...spec, AttachStdin: false, Terminal: null }, signal)

  let bytes = 0
  let checkedBytes = 0
  let errors = ''
  for await (const { stream, message } of dump.output) {
    if (stream !== 'stdout') {
      errors = (errors + Buffer.from(message).toString()).slice(-1000)
      continue
    }
    await file.writeFile(message)
    bytes += message.length
    if (bytes - checkedBytes < spaceCheckBytes) continue
    checkedBytes = bytes
    await requireSpace(path, spaceCheckBytes, 'the rest of the dump')
  }

  signal.throwIfAborted()
  const code = await dump.exitCode()
  // As in a task's status, the output of a task with secrets is withheld.
  const line = (task.spec.settings.Secrets ?? []).length > 0 ? null : lastLineOf(errors)
  const detail = line === null ? '' : `: ${maskLastLine(line, task.spec.env)}`
  if (code !== 0) {
    return backupFault(`mesh.backup.dump exited with ${code}${detail}`, remedyForExit(code))
  }
  if (bytes > maxEmptyStreamBytes || hasContent(await readFile(path))) return null
  return emptyFault(
    `the output of mesh.backup.dump is empty, so no backup was stored${detail}`,
    dataRemedies.writeToStdout,
  )
}

/** In hexadecimal, the streams without content of the formats that Node.js cannot read. */
const emptyStreams = [
  // bzip2: the header, and at once the end marker.
  /^425a683[1-9]177245385090/,
  // xz: the header, and at once an index without records.
  /^fd377a585a00.{12}0000/,
  // lz4: the frame's header, which may have a size of 0, the end mark, and perhaps a checksum.
  /^04224d18.{4}(?:0{16})?..0{8}(?:.{8})?$/,
  // The legacy frame of lz4.
  /^02214c18$/,
]

/**
 * Whether a dump is more than nothing or an empty compressed stream. Without `pipefail`, a
 * compressor hides a failure before it, and prints only its header.
 */
const hasContent = (output: Buffer): boolean =>
  output.length > 0 &&
  !emptyStreams.some((it) => it.test(output.toString('hex'))) &&
  [gunzipSync, zstdDecompressSync].every(
    (decompress) => output.length < 9 || orNull(() => decompress(output).length) !== 0,
  )
