import assert from 'node:assert/strict'
import { get } from 'node:http'
import { text } from 'node:stream/consumers'
import { after, before, describe, test } from 'node:test'
import { targetAt } from '#model/task-ports.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type {
  ContainerEngine,
  ContainerRequest,
  ContainerState,
} from '#node/containers/container-engine.ts'
import type { LogLine, LogQuery } from '#model/container-status.ts'
import { containerRequest } from './container-request.ts'
import { eventually } from '#test/support/eventually.ts'

/** An engine for the contract test, and how to clean it up. */
export interface EngineUnderTest {
  readonly engine: ContainerEngine
  /** An image with a POSIX shell. */
  readonly image: string
  close(): Promise<void>
}

const fullLog: LogQuery = {
  stdout: true,
  stderr: true,
  follow: false,
  tail: null,
  since: null,
  until: null,
}
const defaultStop = { signal: null, graceMs: 5_000 }

const textOf = (lines: readonly LogLine[]): string =>
  lines.map(({ stream, text }) => `${stream} ${text.toString()}`).join('')

/** Fetches without keep-alive, because whoami waits for open connections before it exits. */
function getOnce(url: string): Promise<string> {
  return new Promise((resolve, reject) => {
    get(url, { agent: false }, (response) => resolve(text(response))).once('error', reject)
  })
}

/** Registers the tests that every `ContainerEngine` must pass. */
export function engineContract(name: string, open: () => Promise<EngineUnderTest>): void {
  describe(`${name} meets the ContainerEngine contract`, () => {
    let subject: EngineUnderTest
    let taskCount = 0

    const shell = (script: string, overrides: Partial<ContainerRequest> = {}): ContainerRequest =>
      containerRequest(`task${++taskCount}`, {
        image: subject.image,
        command: ['sh', '-c'],
        args: [script],
        ...overrides,
      })

    const run = async (request: ContainerRequest): Promise<string> => {
      const { id } = await subject.engine.create(request)
      await subject.engine.start(id)
      return id
    }

    const readLog = async (taskId: string, query: Partial<LogQuery> = {}): Promise<LogLine[]> => {
      const signal = AbortSignal.timeout(20_000)
      const collected: LogLine[] = []
      const lines = subject.engine.logs(taskId, { ...fullLog, ...query }, signal)
      for await (const line of lines) collected.push(line)
      return collected
    }

    /** Runs a shell with a signal trap, and waits until the trap is installed. */
    const runTrapped = async (trap: string): Promise<string> => {
      const request = shell(`trap ${trap}; echo up; while :; do sleep 0.1; done`)
      const id = await run(request)
      await eventually(async () =>
        assert.equal(textOf(await readLog(request.taskId)), 'stdout up\n'),
      )
      return id
    }

    const waitForExit = (id: string): Promise<ContainerState> =>
      eventually(async () => {
        const state = await subject.engine.inspect(id)
        assert.ok(state !== null && !state.running && state.exitCode !== null)
        return state
      })

    before(async () => {
      subject = await open()
    })
    after(() => subject.close())

    test('describes the machine', async () => {
      const description = await subject.engine.describe()
      assert.ok(description.memoryBytes > 0)
      assert.ok(description.nanoCpus >= 1e9)
      assert.match(description.architecture, /^(x86_64|aarch64)$/)
      assert.equal(description.os, 'linux')
    })

    test('create is idempotent and does not start the container', async () => {
      const request = shell('true')
      const { id } = await subject.engine.create(request)
      assert.equal((await subject.engine.create(request)).id, id)
      const state = await subject.engine.inspect(id)
      assert.equal(state?.taskId, request.taskId)
      assert.equal(state?.running, false)
      assert.equal(state?.started, false)
      assert.equal(state?.exitCode, null)
      assert.ok((await subject.engine.list()).some((listed) => listed.id === id))
    })

    test('a started container runs and has an address, also without target ports', async () => {
      const id = await run(shell('exec sleep 60'))
      const state = await subject.engine.inspect(id)
      assert.equal(state?.running, true)
      assert.equal(state?.started, true)
      assert.ok((state?.pid ?? 0) > 0)
      assert.match(targetAt(state?.address ?? '', 80), /^\d+\.\d+\.\d+\.\d+:\d+$/)
      await subject.engine.stop(id, { signal: 'SIGKILL', graceMs: 1_000 })
    })

    test('a listing and an inspection agree on a revision that follows the state', async () => {
      const Healthcheck = { Test: ['CMD', 'true'], Interval: 1e8 }
      const { id } = await subject.engine.create(
        shell('exec sleep 60', { settings: { Healthcheck } }),
      )
      const revisions = new Set<string>()
      const agreeOn = (isReached: (state: ContainerState) => boolean): Promise<void> =>
        eventually(async () => {
          const state = await subject.engine.inspect(id)
          assert.ok(state !== null && isReached(state))
          const listed = (await subject.engine.list()).find((summary) => summary.id === id)
          assert.equal(listed?.revision, state.revision)
          revisions.add(state.revision)
        })
      await agreeOn(({ started }) => !started)
      await subject.engine.start(id)
      await agreeOn(({ health }) => health === 'healthy')
      await subject.engine.stop(id, { signal: 'SIGKILL', graceMs: 1_000 })
      await agreeOn(({ running }) => !running)
      assert.equal(revisions.size, 3)
    })

    test('passes arguments and environment unchanged', async () => {
      const script = `[ "$1|$2|$COLOUR|$MESH_SLOT|$MESH_SERVICE" = 'a  b|$c|dark red|1|web' ] || exit 9`
      const id = await run(
        shell(script, { args: [script, 'sh', 'a  b', '$c'], env: ['COLOUR=dark red'] }),
      )
      const { exitCode, isInterrupted = false } = await waitForExit(id)
      assert.deepEqual([exitCode, isInterrupted], [0, false])
    })

    test('reports an exit with an event, the exit code and the last line', async () => {
      const notified = new Set<string>()
      const unwatch = subject.engine.watch((id) => notified.add(id))
      const id = await run(shell('echo one; echo "two is bad" >&2; exit 3'))
      const state = await waitForExit(id)
      assert.equal(state.exitCode, 3)
      assert.equal(state.lastLine, 'two is bad')
      assert.equal(state.address, null)
      await eventually(() => assert.ok(notified.has(id)))
      unwatch()
    })

    test('stop sends the requested signal to the main process', async () => {
      const id = await runTrapped(`'exit 7' USR1`)
      await subject.engine.stop(id, { signal: 'USR1', graceMs: 5_000 })
      assert.equal((await waitForExit(id)).exitCode, 7)
    })

    test('kills a container that ignores the stop signal after the grace period', async () => {
      const id = await runTrapped(`'' TERM`)
      await subject.engine.stop(id, { signal: 'SIGTERM', graceMs: 200 })
      assert.equal((await waitForExit(id)).exitCode, 137)
    })

    test('stops a container whose stop signal does not exist', async () => {
      const id = await runTrapped(`'exit 7' TERM`)
      await subject.engine.stop(id, { signal: '99', graceMs: 200 })
      assert.equal((await waitForExit(id)).running, false)
    })

    test('stop and remove succeed for an exited or missing container', async () => {
      const id = await run(shell('exit 0'))
      await waitForExit(id)
      await subject.engine.stop(id, defaultStop)
      await subject.engine.remove(id)
      await subject.engine.remove(id)
      assert.equal(await subject.engine.inspect(id), null)
      assert.ok((await subject.engine.list()).every((listed) => listed.id !== id))
    })

    test('start fails with the name of a missing command', async () => {
      const { id } = await subject.engine.create(
        shell('', { command: ['no-such-program'], args: ['x'] }),
      )
      await assert.rejects(subject.engine.start(id), (error) => {
        assert.ok(error instanceof MeshError)
        return error.message.includes('no-such-program')
      })
    })

    test('the built-in image responds at its target address', async () => {
      const request = containerRequest(`task${++taskCount}`, { targetPorts: [80] })
      const id = await run(request)
      const state = await subject.engine.inspect(id)
      const body = await eventually(() => getOnce(`http://${targetAt(state?.address ?? '', 80)}/`))
      assert.match(body, new RegExp(`^task: ${request.taskId}\nslot: 1\nnode: node-1\nclient: `))
      await subject.engine.stop(id, defaultStop)
      assert.equal((await waitForExit(id)).exitCode, 0)
    })

    test('a log can be followed to its end, and filtered by time, tail and stream', async () => {
      const request = shell('echo one; echo two >&2; sleep 0.5; echo three; printf four')
      const id = await run(request)
      const { taskId } = request
      const followed = await readLog(taskId, { follow: true })
      assert.equal((await waitForExit(id)).exitCode, 0)
      const followedLines = textOf(followed).split('\n').toSorted()
      assert.deepEqual(followedLines, ['stderr two', 'stdout four', 'stdout one', 'stdout three'])
      for (const { at } of followed) assert.match(at, /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}Z$/)
      assert.equal(textOf(await readLog(taskId)), textOf(followed))
      const three = followed.find(({ text }) => text.toString() === 'three\n')
      assert.equal(
        textOf(await readLog(taskId, { since: three?.at ?? '' })),
        'stdout three\nstdout four',
      )
      assert.equal(textOf(await readLog(taskId, { tail: 1 })), 'stdout four')
      assert.equal(textOf(await readLog(taskId, { stdout: false })), 'stderr two\n')
      assert.deepEqual(await readLog(taskId, { until: '2001-01-01T00:00:00.000000000Z' }), [])
    })

    test('a task without a container has no log', async () => {
      const lines = subject.engine.logs('missing', fullLog, AbortSignal.timeout(20_000))
      for await (const line of lines) assert.fail(line.text.toString())
    })

    test('inspect returns null for an unknown id', async () => {
      assert.equal(await subject.engine.inspect('0'.repeat(64)), null)
    })
  })
}
