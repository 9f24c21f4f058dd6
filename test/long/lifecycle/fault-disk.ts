import assert from 'node:assert/strict'
import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, truncateSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Daemon } from '#test/support/daemon.ts'

/** A small ext4 file system on a loop device, which a test can fill or freeze. It needs root. */
export class FaultDisk implements Disposable {
  readonly #dir = mkdtempSync(join(tmpdir(), 'disk-'))
  readonly path = join(this.#dir, 'm')
  readonly #filler = join(this.path, 'filler')

  constructor() {
    const image = join(this.#dir, 'image')
    writeFileSync(image, '')
    truncateSync(image, 128 * 2 ** 20)
    mkdirSync(this.path)
    execFileSync('mkfs.ext4', ['-q', '-b', '4096', '-m', '0', image])
    execFileSync('mount', ['-o', 'loop', image, this.path])
  }

  /** Moves the data directory of a stopped daemon here. */
  adopt(daemon: Daemon): void {
    const data = join(daemon.options.dir, 'data')
    execFileSync('mv', [data, this.path])
    symlinkSync(join(this.path, 'data'), data)
  }

  /** Takes all free space. Disposal frees it. */
  fill(): Disposable {
    // After a large write has failed, small ones still fit.
    const script = 'for size in 1M 4k; do dd if=/dev/zero bs=$size >>"$0"; sync -f "$0"; done'
    const { stderr } = spawnSync('sh', ['-c', script, this.#filler], {
      env: { ...process.env, LC_ALL: 'C' },
    })
    assert.match(String(stderr), /No space left/)
    return { [Symbol.dispose]: () => rmSync(this.#filler, { force: true }) }
  }

  /** Makes every write block until disposal, or until this process ends. */
  async freeze(): Promise<AsyncDisposable> {
    const script = 'fsfreeze -f "$0" && echo && cat; fsfreeze -u "$0"'
    const child = spawn('sh', ['-c', script, this.path], { detached: true })
    const exited = once(child, 'exit')
    await Promise.race([once(child.stdout, 'data'), exited])
    assert.equal(child.exitCode, null, 'the file system is frozen')
    return {
      async [Symbol.asyncDispose]() {
        child.stdin.end()
        await exited
      },
    }
  }

  [Symbol.dispose](): void {
    execFileSync('umount', ['-l', this.path])
    rmSync(this.#dir, { recursive: true })
  }
}
