// Puts a repository's files on the disk of a target. rclone flushes nothing and writes under the final
// name, and restic flushes nothing over SFTP (test/findings/sftp-uploads-are-not-flushed.sh).
import { constants, lstat, mkdir, open, opendir, rename, rm, stat, unlink } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { Writable, type Readable } from 'node:stream'
import { finished } from 'node:stream/promises'
import { SerialQueue } from '#mesh/base/fifo.ts'
import { ifExists } from '#mesh/storage/fs-disk.ts'

/** The folder of one repository. A path is relative to it, and a failure is thrown. */
export interface DurableFolder {
  /**
   * Flushes a file or a folder to the disk with fsync(2). A syncfs would also wait for the writes
   * of the tasks on that disk.
   */
  flush(path: string, kind: 'file' | 'folder'): Promise<void>
  /** Renames a file, and fails if `to` exists. */
  rename(from: string, to: string): Promise<void>
  remove(path: string): Promise<void>
  /** Only a local folder has this. */
  readonly local?: LocalFiles
  /** Gets the reason why a request has failed in this folder. */
  readonly onError?: (reason: string) => void
}

/** The files of a repository on this node's disk. No method follows a link, because rclone may have made it. */
export interface LocalFiles {
  /** Creates a file with its folders, and fails unless `body` has `bytes`. */
  write(path: string, body: Readable, bytes: number): Promise<void>
  /** Opens a regular file of the folder's owner. Null if it is missing. */
  open(path: string): Promise<StoredFile | null>
  /** Lists the files whose names are ids, in a folder that may be missing. It fails if there are very many, or subfolders. */
  list(folder: string): Promise<ListedFile[]>
  /** Deletes a file, and fails if that is missing. */
  unlink(path: string): Promise<void>
}

/** An entry of a listing in version 2 of restic's REST protocol. */
export interface ListedFile {
  readonly name: string
  readonly size: number
}

/** An open file of a repository. */
export interface StoredFile extends AsyncDisposable {
  readonly bytes: number
  /** Reads from `position` into `buffer`, and returns the part that it has filled. */
  read(buffer: Buffer, position: number): Promise<Buffer>
}

/** Ends the name of a file that is being uploaded. restic ignores a name that is no id. */
export const uploadSuffix = '.upload'

/**
 * Gives a complete file its name, so that a power cut leaves all of it there or nothing.
 *
 * @param move - Performs the rename.
 */
export async function commitFile(
  folder: DurableFolder,
  from: string,
  to: string,
  move = () => folder.rename(from, to),
): Promise<void> {
  await folder.flush(from, 'file')
  await move()
  // The file's folder may be new too.
  const parents = [dirname(to), join(to, '../..')]
  await Promise.all(parents.map((path) => folder.flush(path, 'folder')))
}

/**
 * Makes the deletion of a file durable by flushing its folder. A snapshot or an index that returned
 * after a power cut would name data that is gone. A pack that returns does no harm, so it is not
 * flushed.
 */
export async function commitRemoval(folder: DurableFolder, path: string): Promise<void> {
  if (!/(?:^|\/)data\/(?:\w\w\/)?[^/]+$/.test(path)) await folder.flush(dirname(path), 'folder')
}

/**
 * Runs one flush at a time. A slow disk must not take all threads of the pool, which also writes
 * the Raft log.
 */
const flushes = new SerialQueue()
const writes = new SerialQueue()
const reads = new SerialQueue()

/** Returns the `DurableFolder` for a path on this node's own disk. */
export function localFolder(root: string): DurableFolder {
  // rclone owns the folder, and may have put anything there.
  const flags = constants.O_RDONLY | constants.O_NONBLOCK
  return {
    flush: (path, kind) =>
      flushes.run(async () => {
        await using file = await open(join(root, path), flags)
        await file.sync().catch((error: NodeJS.ErrnoException) => {
          // Some network file systems cannot flush a folder.
          if (kind === 'file' || error.code !== 'EINVAL') throw error
        })
      }),
    async rename(from, to) {
      if (await lstat(join(root, to)).catch(() => null)) throw new Error(`${to} exists already`)
      await rename(join(root, from), join(root, to))
    },
    remove: (path) => rm(join(root, path), { force: true }),
    local: {
      write: (...args) => writeAsOwner(root, ...args),
      open: (path) => ifExists(openAsOwner(root, path)),
      list: (folder) => listFiles(root, folder),
      async unlink(path) {
        await using scope = new AsyncDisposableStack()
        await unlink(pathIn(await openFolder(root, dirname(path), scope), basename(path)))
      },
    },
  }
}

const folderFlags = constants.O_DIRECTORY | constants.O_NOFOLLOW

/** Returns the path of an entry of an open folder. No part of it can be swapped for a link. */
const pathIn = ({ fd }: FileHandle, name: string): string => `/proc/self/fd/${fd}/${name}`

/** Opens a folder below `root` for as long as `scope` lasts, and follows no link on the way. */
async function openFolder(
  root: string,
  path: string,
  scope: AsyncDisposableStack,
): Promise<FileHandle> {
  let folder = scope.use(await open(root, constants.O_DIRECTORY))
  for (const name of path.split('/')) {
    folder = scope.use(await open(pathIn(folder, name), folderFlags))
  }
  return folder
}

/** Most entries of a folder that the daemon lists itself. A day of frequent backups leaves a few hundred. */
const maxListedEntries = 5000

async function listFiles(root: string, path: string): Promise<ListedFile[]> {
  await using scope = new AsyncDisposableStack()
  const folder = await ifExists(openFolder(root, path, scope))
  if (folder === null) return []

  const files: ListedFile[] = []
  let count = 0
  for await (const { name } of await opendir(pathIn(folder, '.'))) {
    if (++count > maxListedEntries) throw new Error(`${path} has too many files`)
    const found = await reads.run(() => lstat(pathIn(folder, name)))
    if (!found.isFile()) throw new Error(`${path} has more than files`)
    if (/^[\da-f]{64}$/.test(name)) files.push({ name, size: found.size })
  }
  return files
}

/** Opens a file that rclone could read itself, so that nothing which it has put there reveals another. */
async function openAsOwner(root: string, path: string): Promise<StoredFile> {
  await using scope = new AsyncDisposableStack()
  const owner = await stat(root)
  const parent = await openFolder(root, dirname(path), scope)

  const flags = constants.O_NOFOLLOW | constants.O_NONBLOCK
  const file = scope.use(await open(pathIn(parent, basename(path)), flags))
  const found = await file.stat()
  if (!found.isFile() || found.uid !== owner.uid) throw new Error(`${path} is no file of the store`)

  const read = async (buffer: Buffer, position: number): Promise<Buffer> => {
    const { bytesRead } = await reads.run(() => file.read(buffer, { position }))
    return buffer.subarray(0, bytesRead)
  }
  return Object.assign(scope.move(), { bytes: found.size, read })
}

/**
 * Writes an uploaded file with its folders as rclone would, as the owner of `root`. It follows no
 * link, because rclone may have made it.
 */
async function writeAsOwner(
  root: string,
  path: string,
  body: Readable,
  bytes: number,
): Promise<void> {
  const { uid, gid } = await stat(root)

  // Walk down the path by descriptors, so that no part of it can be swapped for a link.
  await using scope = new AsyncDisposableStack()
  let parent = root
  const enter = async (name: string, flags: number | string) => {
    const handle = scope.use(await open(join(parent, name), flags))
    // Some network file systems refuse this, and give all files one owner.
    await handle.chown(uid, gid).catch(() => {})
    parent = `/proc/self/fd/${handle.fd}`
    return handle
  }
  for (const name of path.split('/').slice(0, -1)) {
    await mkdir(join(parent, name), { recursive: true })
    await enter(name, folderFlags)
  }
  const file = await enter(basename(path), 'wx')

  const writev = (batch: { chunk: Buffer }[], done: (error?: Error) => void): void =>
    void writes.run(() => file.writev(batch.map(({ chunk }) => chunk))).then(() => done(), done)
  const sink = new Writable({ highWaterMark: 2 ** 20, writev })
  // `pipeline` would wait for ever for an HTTP/2 stream that was closed while the file was being opened.
  const onClose = (): void => {
    if (!body.readableEnded) sink.destroy()
  }
  if (body.once('close', onClose).destroyed) onClose()
  await finished(body.pipe(sink))
  if ((await file.stat()).size !== bytes) throw new Error('the upload was cut')
}
