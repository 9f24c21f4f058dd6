// `meshctl cp`: the rules of `docker cp` for what a source and a destination mean.
import { lstat, realpath, stat } from 'node:fs/promises'
import { basename, dirname, join, posix } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { containsPath } from '#model/formats/posix-path.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import type { PathStat } from '#wire/task-session/protocol.ts'
import { TaskSession } from '../../api-client/task-session.ts'
import { CommandError, exitCodes, usageError } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'
import { extractFile, extractFolder, pack } from './archives.ts'
import { findOrWakeTask, isNotRunning } from './find-task.ts'
import { prepareOneOff } from './one-off.ts'

interface CopyFlags {
  readonly archive?: boolean
  readonly followLink?: boolean
}

/** One copy between a path in a task and a local path, which is `-` for a tar stream. */
interface Copy {
  readonly io: Session['io']
  readonly session: TaskSession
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
  await (from ? download : upload)({ io: cli.io, session, remote: remote.path, local, flags })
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
  session: TaskSession,
  path: string,
  followsLink: boolean,
): Promise<(PathStat & { readonly path: string }) | null> {
  // The engine refuses a slash after the name of a file.
  const bare = path.replace(/(?<=.)(?:\/\.?)+$/, '')
  const found = await session.stat(bare)
  if (found?.Type === 'link' && followsLink) return locate(session, found.LinkTarget, false)
  return found && { ...found, path: bare }
}

async function download({ io, session, remote, local, flags }: Copy): Promise<void> {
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

  // The name comes from the command line, because a task must not choose it.
  const existing = await stat(local).catch(() => null)
  const name = meansContent(remote) ? '.' : posix.basename(remote)
  const path = existing?.isDirectory() ? join(await realpath(local), name) : local
  const hasParent = (await stat(dirname(path)).catch(() => null))?.isDirectory() === true
  if (!hasParent || (!isFolder && path.endsWith('/'))) {
    throw missing(`there is no folder ${hasParent ? path : dirname(path)}`)
  }

  const replaced = await lstat(path).catch(() => null)
  const fits = isFolder ? replaced?.isDirectory() : replaced?.isFile() || replaced?.isSymbolicLink()
  if (replaced !== null && !fits) throw refused(`${path} is no ${isFolder ? 'folder' : 'file'}`)

  const keepsOwner = flags.archive === true
  if (!isFolder) return extractFile(session.read(source.path), path, { keepsOwner })
  const archive = session.read(`${source.path}/.`)
  const omitted = await extractFolder(archive, path, { keepsOwner, mode: source.Mode })
  if (omitted.length === 0) return
  throw new CommandError(exitCodes.error, {
    what: `copied all but ${omitted.slice(0, 10).join(', ')}${omitted.length > 10 ? ' and more' : ''}`,
    why: 'devices, and links that may lead out of the destination, are not created',
    hint: 'with - as the destination, you get the whole archive',
  })
}

async function upload({ io, session, remote, local, flags }: Copy): Promise<void> {
  const target = await locate(session, remote, true)
  const isInto = target?.Type === 'directory'
  const noFolder = (path: string) => missing(`task ${session.task.Name} has no folder ${path}`)
  if (local === '-') {
    if (!isInto) throw noFolder(remote)
    return session.write(target.path, io.input())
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
  const archive = pack(source.isSymbolicLink() ? local : await realpath(local), {
    name: isInto ? ownName : posix.basename(path),
    isFolder: source.isDirectory(),
    keepsOwner: flags.archive === true,
    onSkip: (message) => io.err(`warning: ${message}\n`),
  })
  await session.write(folder.path, archive)
}
