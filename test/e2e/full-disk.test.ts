import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { DaemonCluster, waitUntilUp } from '../support/daemon.ts'
import { waitFor } from '../support/eventually.ts'
import { get } from '../support/http.ts'

const isRoot = process.getuid?.() === 0
const skip = isRoot ? false : 'mounting a small disk needs root'

/** Appends to a file until the disk is full. */
function fill(path: string): void {
  const block = Buffer.alloc(1 << 20)
  const blocks = 256
  for (let size = block.length; size >= 1; size = Math.floor(size / 4)) {
    for (let at = 0; at < blocks; at++) {
      try {
        writeFileSync(path, block.subarray(0, size), { flag: 'a' })
      } catch {
        break
      }
    }
  }
}

test(
  'a full disk rejects changes, still replaces dead tasks, and recovers when space is freed',
  { skip },
  async () => {
    await using cluster = new DaemonCluster()
    const daemon = cluster.add()
    const data = join(daemon.options.dir, 'data')
    // A change passes while the daemon still has an old figure of the free space, so each attempt
    // has its own name. Exactly those that were accepted must exist in the end.
    const accepted = ['web']
    let attempts = 0
    const create = async () => {
      const name = `attempt-${++attempts}`
      const args = ['service', 'create', '--detach', '--name', name, 'meshd/whoami']
      const result = await daemon.meshctl(...args)
      if (result.code === 0) accepted.push(name)
      return result
    }
    mkdirSync(data)
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=64m,mode=0700', 'tmpfs', data])
    try {
      daemon.start()
      await waitUntilUp(daemon)
      const web = ['--name', 'web', '--restart-delay', '0s', '-p', '8080:80', 'meshd/whoami']
      const created = await daemon.meshctl('service', 'create', '--update-monitor=1s', ...web)
      assert.equal(created.code, 0, created.stderr)
      const filler = join(data, 'filler')
      fill(filler)
      await waitFor('changes are refused', async () => {
        const { code, stderr } = await create()
        return code === 1 && stderr.includes(data) && /disk .* is full/.test(stderr)
      })
      const { status } = await get(`http://${daemon.address}:8080/`)
      assert.equal(status, 200, 'the service still responds')
      await waitFor('node ls names the disk', async () => {
        return (await daemon.meshctl('node', 'ls')).stdout.includes(`the disk of ${data} is full`)
      })

      // The task ends with its daemon, and the reserve pays for the election and the replacement.
      await daemon.stop()
      fill(filler)
      daemon.start()
      await waitFor('the service responds again', async () => {
        return (await get(`http://${daemon.address}:8080/`)).status === 200
      })

      rmSync(filler)
      await waitFor('changes are accepted again', async () => (await create()).code === 0)
      const list = await daemon.meshctl('service', 'ls', '--format', '{{.Name}}')
      assert.deepEqual(list.stdout.trim().split('\n').toSorted(), accepted.toSorted())
    } finally {
      await daemon.stop()
      execFileSync('umount', ['-l', data])
    }
  },
)
