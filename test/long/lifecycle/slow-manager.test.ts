// A manager that a build or a backup starves of CPU or disk. It needs root, for the loop device.
import assert from 'node:assert/strict'
import { mkdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { DaemonCluster, sleep, type Daemon } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { lines, runningTasks } from '#test/support/meshctl.ts'
import { FaultDisk } from './fault-disk.ts'

/** Lets the daemon run for a tenth of each period, until `work` has ended and `minMs` have passed. */
async function starve<T>(
  { pid }: Daemon,
  { periodMs, minMs }: { readonly periodMs: number; readonly minMs: number },
  work: () => Promise<T>,
): Promise<T> {
  const state = { isDone: false }
  process.kill(pid, 'SIGSTOP')
  const result = Promise.all([work(), sleep(minMs)]).finally(() => (state.isDone = true))
  result.catch(() => {})
  while (!state.isDone) {
    process.kill(pid, 'SIGSTOP')
    await sleep(0.9 * periodMs)
    process.kill(pid, 'SIGCONT')
    await sleep(0.1 * periodMs)
  }
  return (await result)[0]
}

let services = 0

async function create(manager: Daemon, delayMs: number): Promise<string[]> {
  await sleep(delayMs)
  const flags = ['--detach', '--name', `s${++services}`, '--replicas', '0']
  const { code, stderr } = await manager.meshctl('service', 'create', ...flags, 'meshd/whoami')
  return code === 0 ? [] : [`${manager.options.name} at ${delayMs} ms: ${stderr}`]
}

/** Creates a service through each manager after each delay, and returns the errors. */
async function write(managers: readonly Daemon[], delaysMs: readonly number[]): Promise<string[]> {
  const all = managers.flatMap((manager) => delaysMs.map((ms) => create(manager, ms)))
  return (await Promise.all(all)).flat()
}

for (const [title, count] of [
  ['the only manager', 1],
  ['one of three managers', 3],
] as const) {
  test(`${title} is slow, but fails no write and loses no task`, async (context) => {
    using disk = new FaultDisk()
    await using cluster = new DaemonCluster()
    const dir = join(cluster.dir, 'slow')
    mkdirSync(dir)
    mkdirSync(join(disk.path, 'data'), { mode: 0o700 })
    symlinkSync(join(disk.path, 'data'), join(dir, 'data'))
    // The first manager is the leader until something causes an election.
    const slow = await cluster.startNode('manager', { dir })
    const managers = [slow, ...(await cluster.startManagers(count - 1))]
    await lines(slow, 'service', 'create', '--name', 'web', '--replicas', '3', 'meshd/whoami')
    await waitFor('all tasks run', async () => (await runningTasks(slow, 'web')) === 3)
    const listTasks = () => lines(slow, 'service', 'ps', 'web', '--format', '{{.ID}} {{.Node}}')
    const tasks = await listTasks()

    await context.test('with a disk that stalls for 15 s', async () => {
      const frozen = await disk.freeze()
      const thawed = sleep(15_000).then(() => frozen[Symbol.asyncDispose]())
      const [errors] = await Promise.all([write(managers, [0, 3000, 7000, 14_000]), thawed])
      assert.deepEqual(errors, [])
      await waitFor('the disk is usable', () => slow.log().includes('is usable again'))
    })

    const logged = slow.log().length
    for (const periodMs of [1000, 5000]) {
      await context.test(`with a tenth of the time, in bursts every ${periodMs} ms`, async () => {
        // Longer than the 30 s after which the tasks of an unhealthy node are replaced.
        const [errors, doctor] = await starve(slow, { periodMs, minMs: 35_000 }, () =>
          Promise.all([
            write(managers, [0, 9000, 18_000]),
            managers.at(-1)?.meshctl('doctor', '--verbose'),
          ]),
        )
        assert.deepEqual(errors, [])
        assert.match(doctor?.stdout ?? '', new RegExp(`${count} of ${count} checked`))
        assert.doesNotMatch(`${doctor?.stdout}${doctor?.stderr}`, /firewall|compare its clock/)
      })
    }

    assert.doesNotMatch(slow.log().slice(logged), /hangs|engine is unreachable/)
    for (const manager of managers) assert.doesNotMatch(manager.log(), /node lost/)
    assert.deepEqual(await listTasks(), tasks)
    assert.equal(await runningTasks(slow, 'web'), 3)
  })
}
