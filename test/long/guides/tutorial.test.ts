// Runs the commands of docs/tutorial.md on three real engines. A block's first line names its
// machines, and `# shows: TEXT` is expected in a command's output.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { DaemonCluster, runProgram } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { swarmUnavailable } from '#test/support/docker/swarm-engines.ts'
import { Lan, type LanHost } from '#test/support/namespaces.ts'

const tutorial = readFileSync(join(import.meta.dirname, '../../../docs/tutorial.md'), 'utf8')
const names = ['manager1', 'worker1', 'worker2']
const addressOf = (index: number): string => `192.168.99.${100 + index}`

test('the commands of the tutorial work', { skip: swarmUnavailable() ?? false }, async () => {
  await using scope = new AsyncDisposableStack()
  const lan = scope.use(
    new Lan(
      'tutorial',
      names.map((_, index) => [addressOf(index)]),
    ),
  )
  const cluster = scope.use(
    new DaemonCluster('192.168.99', { runtime: 'docker', flags: ['--standby'] }),
  )
  const machines = await Promise.all(
    names.map(async (name, index) => {
      const host = lan.hosts[index] as LanHost
      const engine = new LanEngine({ name, host, dir: join(cluster.dir, `e${index}`), flags: [] })
      const daemon = cluster.add({
        name,
        address: addressOf(index),
        prefix: host.prefix,
        dockerSocket: engine.socket,
      })
      scope.defer(() => daemon.stop().then(() => engine.stop()))
      await engine.start()
      for (const tag of ['1.36', '1.37']) await engine.docker('tag', 'busybox', `busybox:${tag}`)
      daemon.start()
      await waitFor(
        'meshd waits',
        async () => (await daemon.meshctl('version')).code === 0,
        120_000,
      )
      return { name, host, daemon }
    }),
  )
  let token = ''
  let commandCount = 0
  for (const [, where = '', block = ''] of tutorial.matchAll(/```sh\n# on (.*)\n([^]*?)\n```/g)) {
    const selected = machines.filter(
      ({ name }) => where === 'every machine' || where.includes(name),
    )
    assert.notEqual(selected.length, 0, where)
    for (const { host, daemon } of selected) {
      for (const line of block.split('\n')) {
        const command = line.replace('/run/meshd.sock', daemon.socketPath).replace('TOKEN', token)
        const env = { DOCKER_CONFIG: join(daemon.options.dir, 'cli'), no_proxy: '*' }
        const { code, stdout, stderr } = await runProgram(
          'env',
          [...host.prefix, 'sh', '-c', command],
          { env, timeoutMs: 240_000 },
        )
        assert.equal(code, 0, `${command}\n${stdout}${stderr}`)
        assert.ok(stdout.includes(line.split('# shows: ')[1] ?? ''), `${command}\n${stdout}`)
        token = /SWMTKN-\S+/.exec(stdout)?.[0] ?? token
        commandCount++
      }
    }
  }
  assert.ok(commandCount > 20)
})
