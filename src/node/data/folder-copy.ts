// The copy of one place in a folder of meshd's, and the commands that bring it up to date.
import { lstat, mkdir, realpath } from 'node:fs/promises'
import { join } from 'node:path'
import {
  PathList,
  type ListFolder,
  type TreeBaseline,
  type TreeScan,
} from '../copy/changed-files.ts'
import type { CopyCommand } from '../copy/commands.ts'
import { emptyFolder } from '../copy/programs.ts'
import { passCommand, type CopyPass } from '../copy/rsync.ts'
import { fileInCopy, keptFileCommand } from './kept-folders.ts'
import { hasEntries } from '../volumes/volume-files.ts'
import type { Place } from './place.ts'

/** The state of a place up to which its copy is right. */
export interface PlaceBaseline extends TreeBaseline {
  /** `TreeScan.digest` of the place, if the copy has equalled it then. */
  readonly digest?: string | undefined
  /** When all files were last copied. */
  readonly freshAtMs: number
}

/** A path that reads the same as bytes and as text, and so can be an argument. */
const asciiPath = /^[ -~]+$/

/** dd's flags for a task's file, which may have become a link or a FIFO. */
const readFlags = ['iflag=nofollow,nonblock', 'status=none']

/** A copy that lasts as long as this object. `consistent-copy.ts` fills it. */
export class FolderCopy {
  readonly place: Place
  /** Null while nothing of the copy is right. */
  baseline: PlaceBaseline | null = null
  /** The space that the place took at its last scan. */
  scannedBytes = 0
  /** Whether the copy must outlast a power cut. */
  readonly isDurable: boolean = false
  /** The folder that has the copy. */
  folder: string

  constructor(place: Place, folder: string) {
    this.place = place
    this.folder = folder
  }

  /**
   * Readies `folder` for a change. Without a baseline it is empty afterwards.
   *
   * @returns The commands that must run first. They read only meshd's own folders.
   */
  async beginChange(signal: AbortSignal): Promise<CopyCommand[]> {
    await mkdir(this.folder, { recursive: true })
    this.folder = await realpath(this.folder)
    if (this.baseline !== null) this.baseline = { ...this.baseline, digest: undefined }
    else if (await hasEntries(this.folder)) await emptyFolder(this.folder, signal)
    return []
  }

  /** Notes the end of a change. A durable copy has been flushed. */
  endChange(baseline: PlaceBaseline): Promise<void> {
    this.baseline = baseline
    return Promise.resolve()
  }

  /**
   * Returns the commands that copy what a scan has found.
   *
   * @param found - The scan, and the `sinceMs` of the baseline that the copy gets.
   * @param isLive - Tasks still write, so a file may change or disappear.
   */
  async commandsFor(
    { scan, sinceMs }: { readonly scan: TreeScan; readonly sinceMs: number },
    lists: ListFolder,
    isLive: boolean,
  ): Promise<CopyCommand[]> {
    const { kind, path, realPath, excluded } = this.place
    if (kind === 'file') return [keptFileCommand(realPath, fileInCopy(this.folder, path))]

    // A later pass copies these whole in any case, because the new baseline counts them as changed.
    const busy = [...scan.largeFiles].flatMap(([file, { ctimeMs }]) =>
      isLive && ctimeMs >= sinceMs && asciiPath.test(file) ? file : [],
    )
    const pass = (name: CopyPass, listPath = '', isInPlace = false): CopyCommand =>
      passCommand(name, { folder: realPath, listPath }, this.folder, {
        isLive,
        excluded,
        spared: name === 'rest' ? busy : [],
        isInPlace,
      })
    if (this.baseline === null) return [...this.#seeding(), pass('rest')]

    // A file is replaced, because an earlier copy may share it. But ext4 starts to flush a file that replaces
    // another, so a large file that is not shared is overwritten.
    const commands = []
    const own = []
    const others = []
    for (const [file, { bytes }] of scan.largeFiles) {
      if (!(await this.#isOwnFile(file))) others.push(file)
      else if (busy.includes(file)) commands.push(...this.#prefetching(file, bytes))
      else if (isLive || !asciiPath.test(file)) own.push(file)
      else commands.push(...this.#overwriting(file))
    }

    if (own.length > 0) {
      commands.push(pass('changed', await lists.write(new PathList(own).bytes), true))
    }
    for (const [name, list] of scan.listsOf(others)) {
      commands.push(pass(name, await lists.write(list)))
    }
    return [...commands, pass('rest')]
  }

  /** Gives the copy of a file what its paused tasks have written beside it. */
  async addJournals(): Promise<void> {
    const { kind, path, journals } = this.place
    if (kind === 'file') await journals?.applyTo(fileInCopy(this.folder, path))
  }

  /** Whether the copy has a regular file at a path without links, and shares it with no other. */
  async #isOwnFile(file: string): Promise<boolean> {
    const name = Buffer.concat([Buffer.from(`${this.folder}/`), Buffer.from(file, 'latin1')])
    const stats = await lstat(name).catch(() => null)
    if (stats?.isFile() !== true || stats.nlink > 1) return false
    return name.equals(await realpath(name, 'buffer'))
  }

  /** Returns the commands that read a file and its copy into the page cache, so that a pause waits neither for the disk nor for memory. */
  #prefetching(file: string, bytes: number): CopyCommand[] {
    const size = ['bs=1M', `count=${Math.ceil(bytes / 2 ** 20)}`]
    return [this.place.realPath, this.folder].map((folder) => ({
      program: 'dd',
      args: [`if=${join(folder, file)}`, 'of=/dev/null', ...size, ...readFlags],
      job: { access: 'list', read: [folder] },
      allowedCodes: [1],
    }))
  }

  /**
   * Returns the commands that overwrite a file while nothing writes to it, in a quarter of rsync's time. The last
   * pass adds the attributes, and copies the file again if it has shrunk.
   */
  #overwriting(file: string): CopyCommand[] {
    const from = join(this.place.realPath, file)
    const to = join(this.folder, file)
    const job = { access: 'copy', read: [this.place.realPath], write: [this.folder] } as const
    const flags = ['bs=1M', 'conv=notrunc,nocreat', ...readFlags]
    return [
      { program: 'dd', args: [`if=${from}`, `of=${to}`, ...flags], job },
      { program: 'touch', args: ['--no-create', '-m', `--reference=${from}`, to], job },
    ]
  }

  /**
   * Returns the command that fills an empty copy faster than rsync: the kernel copies the bytes, or shares them
   * where the file system can. It cannot leave out a part, and rsync must add what has failed.
   */
  #seeding(): CopyCommand[] {
    const { realPath, excluded } = this.place
    if (excluded.length > 0) return []
    const job = { access: 'copy', read: [realPath], write: [this.folder] } as const
    return [
      { program: 'cp', args: ['--archive', `${realPath}/.`, this.folder], job, allowedCodes: [1] },
    ]
  }
}
