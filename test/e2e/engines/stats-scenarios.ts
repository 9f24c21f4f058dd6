import assert from 'node:assert/strict'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { createService, removeServices, type Scenario } from './scenario-context.ts'

/** A child of the task's main process holds 8 MiB, and does a little work ten times a second. */
const script = `sh -c 'a=$(head -c 8388608 /dev/zero | tr "\\0" x); while :; do sleep 0.1; done'; true`

const usage: Scenario = {
  name: 'top shows the CPU and memory of a task on another node, with its child processes',
  async run(fixture) {
    const flags = ['--constraint', 'node.hostname==n2']
    await createService(fixture, 'measured', flags, ['busybox', 'sh', '-c', script])
    await waitFor('the task is measured', async () => {
      const { Tasks, Nodes } = await fixture.withClient(fixture.machines[0], (client) =>
        client.call('GET /mesh/stats', { query: { service: 'measured' } }),
      )
      const { Cpus = null, MemoryBytes = 0 } = Tasks[0]?.Usage ?? {}
      assert.ok(MemoryBytes > 8 * 2 ** 20 && MemoryBytes < 64 * 2 ** 20, `${MemoryBytes} bytes`)
      assert.ok(Cpus !== null && Cpus > 0 && Cpus < 1, `${Cpus} CPUs`)
      return Nodes.every(
        ({ Usage, Capacity }) => Usage && Capacity && Usage.MemoryBytes < Capacity.MemoryBytes,
      )
    })
    const table = await ok(fixture.machines[0], 'top', 'measured')
    assert.match(table, /^measured\.1 +n2 +[\d.]+% +[\d.]+MiB +- /m)

    await waitFor('the node records its history', async () => {
      const { MemoryBytes } = await fixture.withClient(fixture.machines[0], (client) =>
        client.call('GET /mesh/stats/nodes/{}/usage', 'n2'),
      )
      return MemoryBytes.Total.some((peak) => peak !== null)
    })
    const { engine } = fixture.machines[1]
    if (engine) {
      await engine.docker('run', '-d', '--network=none', '--name=alone', 'busybox', 'sleep', '600')
      await waitFor('top lists the container', async () =>
        /^alone \(container\) +n2 /m.test(await ok(fixture.machines[0], 'top', '--tasks')),
      )
      await engine.docker('rm', '-f', 'alone')
    }
    await removeServices(fixture, 'measured')
  },
}

/** `meshctl top` on real containers and processes. */
export const statsScenarios: readonly Scenario[] = [usage]
