import { execFileSync, spawnSync } from 'node:child_process'
import { mkdirSync, renameSync, rmSync, statfsSync } from 'node:fs'
import { join } from 'node:path'

const run = (program: string, ...args: string[]): string =>
  execFileSync(program, args, { encoding: 'utf8' }).trim()

/** `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`, as xfstests simulate a power cut. */
const shutDown = 'open F, "<", shift or die $!; ioctl F, 0x8004587d, $_ = pack "L", 2 or die $!'

/** A small ext4 file system on a loop device, which can be full and can lose power. */
export class LoopDisk implements Disposable {
  /** Where it is mounted. */
  readonly path: string
  readonly #image: string
  #device = ''

  constructor(path: string, sizeMib: number) {
    this.path = path
    this.#image = `${path}.img`
    mkdirSync(path, { recursive: true })
    run('mkfs.ext4', '-q', '-m0', this.#image, `${sizeMib}M`)
    this.#mount()
  }

  /** Drops all that was not synced. Every later access fails, until `remount`. */
  cutPower(): void {
    run('perl', '-e', shutDown, this.path)
  }

  /**
   * Mounts what a power cut has left. The users of the disk must have been killed.
   *
   * @param prefix - The command that enters another mount namespace in which it is mounted.
   */
  remount(prefix: readonly string[] = []): void {
    // Other namespaces keep the old mount, which writes stale blocks when it ends. So the new mount
    // needs a device and an image of its own.
    this[Symbol.dispose]()
    run('cp', '--sparse=always', this.#image, `${this.#image}.new`)
    renameSync(`${this.#image}.new`, this.#image)
    this.#mount()
    const [program, ...args] = prefix
    if (program !== undefined) run(program, ...args, 'mount', this.#device, this.path)
  }

  /** Takes all free space, until the result is disposed. */
  fill(): Disposable {
    const file = join(this.path, 'filler')
    const { bavail, bsize } = statfsSync(this.path)
    spawnSync('fallocate', ['-l', String(Math.max(1, bavail - 64) * bsize), file])
    // It ends with ENOSPC.
    spawnSync('dd', ['if=/dev/zero', `of=${file}`, 'bs=1k', 'oflag=append', 'conv=notrunc'])
    return { [Symbol.dispose]: () => this.#removeFiller(file) }
  }

  /** The share of its space that is in use, from 0 to 1, as df(1) computes it. */
  get usedShare(): number {
    const { blocks, bfree, bavail } = statfsSync(this.path)
    return (blocks - bfree) / (blocks - bfree + bavail)
  }

  /** Takes space until `share` of it is in use. Disposal frees it. */
  fillTo(share: number): Disposable {
    const file = join(this.path, `filler-${share}`)
    const { blocks, bfree, bavail, bsize } = statfsSync(this.path)
    const count = Math.ceil(share * (blocks - bfree + bavail)) - (blocks - bfree)
    run('fallocate', '-l', String(count * bsize), file)
    return { [Symbol.dispose]: () => this.#removeFiller(file) }
  }

  [Symbol.dispose](): void {
    run('umount', '--lazy', this.path)
    run('losetup', '--detach', this.#device)
  }

  /** Syncs the folder too, because a power cut would otherwise bring the file back. */
  #removeFiller(file: string): void {
    rmSync(file)
    run('sync', this.path)
  }

  #mount(): void {
    this.#device = run('losetup', '--find', '--show', this.#image)
    run('mount', this.#device, this.path)
  }
}
