// `meshctl cp`: the rules of `docker cp` for what a source and a destination mean.
import { lstat, readlink, realpath, stat } from 'node:fs/promises'
import { basename, dirname, join, posix, resolve } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { quote } from '#mesh/base/mesh-error.ts'
import { containsPath } from '#model/formats/posix-path.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import type { PathStat } from '#wire/task-session/protocol.ts'
import { TaskSession } from '../../api-client/task-session.ts'
import { CommandError, exitCodes, usageError } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'
import { extractFile, extractFolder, pack, requireSameKind, type OnSkip } from './archives.ts'
import { findOrWakeTask, isNotRunning } from './find-task.ts'
import { prepareOneOff } from './one-off.ts'

interface CopyFlags {
  readonly archive?: boolean
  readonly followLink?: boolean
}

/** One copy between a path in a task and a local path, which is `-` for a tar stream. */
interface Copy {
  readonly io: Pick<Session['io'], 'input' | 'output' | 'err'>
  readonly session: Pick<TaskSession, 'task' | 'stat' | 'read' | 'write'>
  readonly remote: string
  readonly local: string
  readonly flags: CopyFlags
}

/** Splits `TARGET:PATH`. As in Docker, a local path with a colon must begin with `/` or `.`. */
function parseRemote(text: string): { target: string; path: string } | undefined {
  const isDrive = process.platform === 'win32' && /^[a-z]:[\\/]/i.test(text)
  const [, target, path] = /^([^./:][^:]*):(.*)$/s.exec(text) ?? []
  if (isDrive || target === undefined || path === undefined) return undefined
  return { target, path: path.startsWith('/') || path === '' ? path : `/${path}` }
}

/** `cp`: copies a file or a folder to or from a task. */
export async function copyFiles(
  cli: Session,
  source: string,
  destination: string,
  flags: CopyFlags,
): Promise<void> {
  const [from, to] = [source, destination].map(parseRemote)
  const remote = from ?? to
  const local = from ? destination : source
  if (remote === undefined || (from && to) || remote.path === '' || local === '') {
    const what = 'exactly one path must be in a task, and none may be empty'
    throw usageError(what, 'meshctl cp web:/etc/hosts . or meshctl cp ./file web:/tmp')
  }

  await using scope = new AsyncDisposableStack()
  const session = await openFiles(cli, remote, scope, to !== undefined)
  const copy = { io: cli.io, session, remote: remote.path, local, flags }
  await runCopy(from ? 'download' : 'upload', copy)
}

/** Copies what it can, and then fails if it has left anything out. */
export async function runCopy(direction: 'download' | 'upload', copy: Copy): Promise<void> {
  const skipped: string[] = []
  const reasons = new Set<string>()
  await { download, upload }[direction](copy, (path, reason) => {
    skipped.push(quote(path))
    reasons.add(reason)
  })
  if (skipped.length === 0) return

  throw new CommandError(exitCodes.error, {
    what: `copied all but ${skipped.slice(0, 10).join(', ')}${skipped.length > 10 ? ' and more' : ''}`,
    why: [...reasons].join('; '),
    hint:
      direction === 'download'
        ? 'to get everything, use tar: meshctl cp SERVICE:PATH - | tar -x'
        : 'to send everything, use tar: tar -c PATH | meshctl cp - SERVICE:FOLDER',
  })
}

/** Opens a running task. A service without one still has its data, which a container that never starts reaches. */
async function openFiles(
  cli: Session,
  { target, path }: { target: string; path: string },
  scope: AsyncDisposableStack,
  isWriting: boolean,
): Promise<TaskSession> {
  const { http } = cli.client
  try {
    const task = await findOrWakeTask(cli, target)
    return scope.use(await TaskSession.open(http, task, 'files', systemClock))
  } catch (error) {
    const isService = await cli.client.call('GET /services/{}', target).catch(() => null)
    if (!isNotRunning(error) || !isService) throw error
  }

  const request = { Cmd: ['true'], Writable: isWriting }
  const { task, lastingPaths } = scope.use(await prepareOneOff(cli, target, request))
  if (!lastingPaths.some((folder) => containsPath(folder, path))) {
    throw new CommandError(exitCodes.conflict, {
      what: `${target} has no running task, and ${path} is in none of its volumes`,
      hint: lastingPaths.length > 0 ? `without a task, it has only ${lastingPaths.join(', ')}` : '',
    })
  }
  return scope.use(await TaskSession.open(http, task, 'files', systemClock))
}

const missing = (what: string): CommandError => new CommandError(exitCodes.notFound, { what })
const refused = (what: string): CommandError => new CommandError(exitCodes.error, { what })

/** Whether a source means the content of a folder, and not the folder. */
const meansContent = (path: string): boolean => /(?:^|\/)\.{1,2}\/*$|^\/+$/.test(path)

/** Finds a path in the task, and with `followsLink` what a link there points to. */
async function locate(
  session: Copy['session'],
  path: string,
  followsLink: boolean,
): Promise<(PathStat & { readonly path: string }) | null> {
  // The engine refuses a slash after the name of a file.
  const bare = path.replace(/(?<=.)(?:\/\.?)+$/, '')
  const found = await session.stat(bare)
  if (found?.Type === 'link' && followsLink) return locate(session, found.LinkTarget, false)
  return found && { ...found, path: bare }
}

/** Returns what a local link points to, even if that does not exist yet. Any other path stays as it is. */
async function followLink(path: string): Promise<string> {
  const target = await readlink(path).catch(() => null)
  if (target === null) return path
  return realpath(path).catch(async (error: unknown) => {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
    return followLink(resolve(await realpath(dirname(path)), target))
  })
}

async function download(
  { io, session, remote, local, flags }: Copy,
  onSkip: OnSkip,
): Promise<void> {
  const namesFolder = remote.endsWith('/') || meansContent(remote)
  const source = await locate(session, remote, flags.followLink === true || namesFolder)
  const isFolder = source?.Type === 'directory'
  if (source === null || (namesFolder && !isFolder)) {
    throw missing(`task ${session.task.Name} has no ${namesFolder ? 'folder' : 'file'} ${remote}`)
  }
  if (local === '-') {
    const archive = session.read(meansContent(remote) ? `${source.path}/.` : source.path)
    return pipeline(archive, io.output('stdout'), { end: false })
  }

  const existing = await stat(local).catch(() => null)
  if (existing !== null && !existing.isDirectory() && !existing.isFile()) {
    throw new CommandError(exitCodes.error, {
      what: `${local} is a device, a FIFO or a socket`,
      hint: 'to print a file, use tar: meshctl cp SERVICE:PATH - | tar -xO',
    })
  }

  // The name comes from the command line, because a task must not choose it.
  const name = meansContent(remote) ? '.' : posix.basename(remote)
  const path = existing?.isDirectory() ? join(await realpath(local), name) : await followLink(local)
  const hasParent = (await stat(dirname(path)).catch(() => null))?.isDirectory() === true
  if (!hasParent || (!isFolder && path.endsWith('/'))) {
    throw missing(`there is no folder ${hasParent ? path : dirname(path)}`)
  }
  requireSameKind(path, isFolder)

  const options = { keepsOwner: flags.archive === true, onSkip }
  if (!isFolder) return extractFile(session.read(source.path), path, options)
  const mode = existing !== null && name === '.' ? null : source.Mode
  await extractFolder(session.read(`${source.path}/.`), path, { ...options, mode })
}

async function upload(copy: Copy, onSkip: OnSkip): Promise<void> {
  const { io, session, remote, local, flags } = copy
  const target = await locate(session, remote, true)
  const isInto = target?.Type === 'directory'
  const noFolder = (path: string) => missing(`task ${session.task.Name} has no folder ${path}`)
  if (local === '-') {
    if (!isInto) throw noFolder(remote)
    return send(copy, target.path, io.input())
  }

  const source = await (flags.followLink || meansContent(local) ? stat : lstat)(local).catch(
    () => null,
  )
  if (source === null) throw missing(`there is no file or folder ${local}`)
  if (source.isDirectory() && target !== null && !isInto) {
    throw refused(`cannot copy a folder over the file ${remote}`)
  }
  if (!source.isDirectory() && !isInto && remote.endsWith('/')) throw noFolder(remote)

  const path = target?.path ?? remote
  const folder = isInto ? target : await locate(session, posix.dirname(path), true)
  if (folder?.Type !== 'directory') throw noFolder(posix.dirname(path))

  const ownName = meansContent(local) ? '.' : basename(local)
  // The node sees only the folder of an upload, so it is asked whether the copy would land on a tmpfs.
  if (isInto && source.isDirectory()) await session.stat(posix.join(path, ownName))

  const archive = pack(source.isSymbolicLink() ? local : await realpath(local), {
    name: isInto ? ownName : posix.basename(path),
    isFolder: source.isDirectory(),
    keepsOwner: flags.archive === true,
    onSkip,
  })
  await send(copy, folder.path, archive)
}

/** Sends an archive. The engine replaces each file in place, so a failure can leave a part of one. */
async function send(
  { io, session }: Copy,
  folder: string,
  archive: AsyncIterable<Uint8Array>,
): Promise<void> {
  try {
    await session.write(folder, archive)
  } catch (error) {
    io.err(`warning: the upload did not finish, so a file in ${quote(folder)} may be incomplete\n`)
    throw error
  }
}
