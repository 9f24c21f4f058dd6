import assert from 'node:assert/strict'
import { spawn, type ChildProcess } from 'node:child_process'
import { join } from 'node:path'
import { waitFor } from '#test/support/eventually.ts'
import type { Machine } from '#test/support/docker/engine-fixture.ts'
import { lines, ok, outputOf } from '#test/support/meshctl.ts'
import {
  createService,
  waitForSingleTask,
  removeServices,
  waitForStatus,
  type Scenario,
  waitForSpread,
} from './scenario-context.ts'

/** A task that prints its slot on both streams, and then a numbered line every 200 ms. */
export const chattyTask = [
  ...['busybox', 'sh', '-c'],
  'echo "start $MESH_SLOT"; echo "err $MESH_SLOT" >&2; n=0; while :; do n=$((n+1)); echo "tick $MESH_SLOT $n"; sleep 0.2; done',
]

/** Returns the tasks' `start N` lines with their prefixes, sorted. */
export const startLinesOf = (text: string): readonly string[] =>
  [...text.matchAll(/^.*start \d/gm)].map(([start]) => start).sort()

/** Runs `meshctl service logs --follow` and collects its output. */
export class LogFollower implements Disposable {
  readonly #child: ChildProcess
  out = ''
  err = ''

  constructor({ daemon }: Machine, name: string, noun = 'service') {
    const meshctl = join(import.meta.dirname, '../../../bin/meshctl')
    const args = [noun, 'logs', '--follow', '--tail', '2', name]
    this.#child = spawn(meshctl, ['-H', `unix://${daemon.socketPath}`, ...args])
    this.#child.stdout?.on('data', (chunk: Buffer) => (this.out += chunk.toString()))
    this.#child.stderr?.on('data', (chunk: Buffer) => (this.err += chunk.toString()))
  }

  waitForOutput(pattern: RegExp): Promise<void> {
    return waitFor(`stdout matches ${pattern}`, () => pattern.test(this.out))
  }

  waitForWarning(pattern: RegExp): Promise<void> {
    return waitFor(`stderr matches ${pattern}`, () => pattern.test(this.err))
  }

  async waitForMore(): Promise<void> {
    const { length } = this.out
    await waitFor('more lines arrive', () => this.out.length > length)
  }

  assertNoDuplicates(): void {
    const ticks = this.out.split('\n').filter((line) => line.includes(' tick '))
    assert.equal(new Set(ticks).size, ticks.length, 'a line was delivered twice')
  }

  [Symbol.dispose](): void {
    this.#child.kill('SIGTERM')
  }
}

/** Service logs. They leave the service `chat` running on every node for the node scenarios. */
export const logScenarios: readonly Scenario[] = [
  {
    name: 'merges the logs of all nodes by time, and keeps stdout and stderr apart',
    async run(fixture) {
      await createService(fixture, 'chat', ['--replicas', '3'], chattyTask)
      await waitForSpread(fixture, 'chat', [1, 1, 1])
      for (const { daemon } of fixture.machines) {
        const args = ['service', 'logs', '--raw', '--timestamps', 'chat']
        const { code, stdout, stderr } = await daemon.meshctl(...args)
        assert.equal(code, 0, stderr)
        for (const slot of [1, 2, 3]) {
          assert.match(stdout, new RegExp(`Z start ${slot}\n`))
          assert.match(stderr, new RegExp(`Z err ${slot}\n`))
        }
        const times = stdout.match(/^\S+/gm) ?? []
        assert.deepEqual(times, times.toSorted())
      }
    },
  },
  {
    name: "log prefixes match the docker CLI's, and its log flags work",
    needsDockerCli: true,
    async run({ machines: [first, second] }) {
      const ours = await outputOf(second.daemon.meshctl('service', 'logs', 'chat'))
      const docker = async (...args: string[]): Promise<string> => {
        const { code, stdout, stderr } = await second.daemon.docker('service', 'logs', ...args)
        assert.equal(code, 0, stderr)
        return stdout
      }
      const theirs = startLinesOf(await docker('chat'))
      assert.equal(theirs.length, 3)
      assert.deepEqual(startLinesOf(ours), theirs)
      assert.match(ours, /^chat\.1\.[0-9a-z]{12}@n\d {4}\| start 1$/m)
      const [task = ''] = await lines(first.daemon, 'service', 'ps', '-q', '--no-trunc', 'chat')
      const variants = [['--details'], ['-t', '--tail', '1'], ['--no-task-ids', '--no-resolve']]
      for (const flags of variants) assert.match(await docker(...flags, task), /tick \d \d+\n/)
    },
  },
  {
    name: 'stack logs prints and follows the services of one stack',
    async run(fixture) {
      const [first] = fixture.machines
      const names = ['talk_a', 'talk_b']
      for (const name of names) {
        await createService(
          fixture,
          name,
          ['--label', 'com.docker.stack.namespace=talk'],
          chattyTask,
        )
      }
      {
        using follower = new LogFollower(first, 'talk', 'stack')
        await follower.waitForOutput(/talk_a[^]*talk_b[^]*talk_a/)
      }
      const last = await ok(first, 'stack', 'logs', '--tail', '5', 'talk')
      assert.deepEqual([...new Set(last.match(/^\w+(?=\.\d@n\d +\| )/gm))], names)
      await removeServices(fixture, ...names)
    },
  },
  {
    name: 'reports a log driver that cannot be read',
    only: 'docker',
    async run(fixture) {
      const [, second] = fixture.machines
      await createService(fixture, 'unlogged', ['--log-driver', 'none'], chattyTask)
      await waitForSingleTask(fixture, 'unlogged')
      const { stderr } = await second.daemon.meshctl('service', 'logs', 'unlogged')
      assert.match(stderr, /unlogged\.1.*logging driver does not support reading/)
      await removeServices(fixture, 'unlogged')
    },
  },
  {
    name: "a terminal's long lines are unchanged, and its JSON output explains an exit",
    only: 'docker',
    async run(fixture) {
      const script = 'head -c 40000 /dev/zero | tr "\\0" x; echo; echo end; exec sleep 1000'
      const once = ['--tty', '--restart-condition', 'none']
      await createService(
        fixture,
        'wide',
        [...once, '--replicas', '3'],
        ['busybox', 'sh', '-c', script],
      )
      await createService(fixture, 'json', once, ['busybox', 'sh', '-c', `echo '{"a":1}'; exit 3`])
      await waitFor('every task has printed both lines', async () => {
        const log = await outputOf(
          fixture.machines[0].daemon.meshctl('service', 'logs', '--raw', 'wide'),
        )
        const shortened = log.replaceAll('x'.repeat(40_000), 'X').split('\r\n').toSorted()
        assert.deepEqual(shortened, ['', 'X', 'X', 'X', 'end', 'end', 'end'])
        return true
      })
      await waitForStatus(fixture, 'json', /non-zero exit \(3\): \{"a":1\}$/)
      await removeServices(fixture, 'wide', 'json')
    },
  },
  {
    name: 'a followed log includes tasks that start later',
    async run(fixture) {
      const [first, second] = fixture.machines
      using follower = new LogFollower(first, 'chat')
      for (const { name } of fixture.machines) {
        await follower.waitForOutput(new RegExp(`@${name} .*tick`))
      }
      await ok(second, 'service', 'scale', '--detach', 'chat=4')
      await follower.waitForOutput(/start 4$/m)
      follower.assertNoDuplicates()
      await ok(second, 'service', 'scale', '--detach', 'chat=3')
      await waitForSpread(fixture, 'chat', [1, 1, 1])
    },
  },
]
