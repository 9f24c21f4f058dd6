import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readdirSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { DockerClient } from '#node/containers/docker/docker-client.ts'
import { DockerEngine } from '#node/containers/docker/docker-engine.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import {
  type DockerEngineHandle,
  dockerUnavailable,
  startDockerEngine,
} from '../support/docker/docker-engine.ts'
import { dockerEngineDeps } from '../support/docker/docker-engine-deps.ts'
import { eventually } from '../support/eventually.ts'
import { containerRequest } from '../src/node/containers/container-request.ts'

const image = 'busybox:latest'
/** Set MESH_LEAK_ROUNDS=1000 for a thorough run. */
const rounds = Number(process.env['MESH_LEAK_ROUNDS'] ?? 50)
const concurrency = 4
/** Growth that is tolerated for any number of rounds, such as caches and compiled code. */
const slackBytes = 8 * 2 ** 20
const slackFiles = 8

const filesOf = (pid: number | 'self'): number => readdirSync(`/proc/${pid}/fd`).length

function heapBytes(): number {
  setFlagsFromString('--expose-gc')
  ;(runInNewContext('gc') as () => void)()
  return process.memoryUsage().heapUsed
}

describe('repeated container life cycles', { skip: dockerUnavailable() ?? false }, () => {
  let dockerd: DockerEngineHandle
  let engine: DockerEngine
  let bridge = ''
  const warnings: string[] = []
  const onWarning = ({ message }: Error): void => void warnings.push(message)

  before(async () => {
    dockerd = await startDockerEngine({
      name: 'rounds',
      dir: mkdtempSync(join(tmpdir(), 'meshd-dr-')),
    })
    await dockerd.importBusyboxImage(image)
    engine = new DockerEngine(
      { client: new DockerClient(dockerd.socket), cluster: 'cluster-1', node: 'node-1' },
      dockerEngineDeps(systemClock),
    )
    // Catches MaxListenersExceededWarning, the sign of a listener leak.
    process.on('warning', onWarning)
  })
  after(async () => {
    process.off('warning', onWarning)
    await engine?.close()
    await dockerd?.stop()
  })

  /** One life cycle as the agent drives it: create, start, stop or exit, read the log, remove. */
  async function round(number: number): Promise<void> {
    const script = number % 2 === 0 ? 'echo up; exec sleep 60' : 'echo no >&2; exit 3'
    const request = containerRequest(`r${number}`, {
      image,
      args: ['sh', '-c', script],
      settings: { Mounts: [{ Type: 'volume', Target: '/data' }] },
    })
    const { promise: notified, resolve } = Promise.withResolvers<void>()
    const { id } = await engine.create(request)
    const unwatch = engine.watch((eventId) => {
      if (eventId === id) resolve()
    })
    await engine.start(id)
    await notified
    unwatch()
    const mustStop = number % 2 === 0
    if (mustStop) await engine.stop(id, { signal: 'SIGKILL', graceMs: 5_000 })
    else await eventually(async () => assert.equal((await engine.inspect(id))?.exitCode, 3))
    const query = { stdout: true, stderr: true, tail: null, since: null, until: null }
    const lines: string[] = []
    const log = engine.logs(request.taskId, { ...query, follow: true }, AbortSignal.timeout(60_000))
    for await (const { text } of log) lines.push(text.toString())
    if (!mustStop) assert.deepEqual(lines, ['no\n'])
    await engine.remove(id)
    assert.equal(await engine.inspect(id), null)
  }

  async function run(count: number, first: number): Promise<void> {
    let next = first
    const worker = async (): Promise<void> => {
      while (next < first + count) await round(next++)
    }
    await Promise.all(Array.from({ length: concurrency }, worker))
  }

  const snapshot = (): unknown => ({
    containers: dockerd.docker('ps', '-aq'),
    volumes: dockerd.docker('volume', 'ls', '-q'),
    networks: dockerd.docker('network', 'ls', '-q'),
    images: dockerd.docker('image', 'ls', '-aq'),
    // Not read from /sys, which shows the network namespace that it was mounted in.
    interfaces: execFileSync('ip', ['-o', 'link', 'show', 'master', bridge], { encoding: 'utf8' }),
  })

  test(`${rounds} containers leak no memory, descriptors or Docker objects`, async (t) => {
    // The first container creates the task network, which stays.
    await round(0)
    bridge = `br-${dockerd.docker('network', 'ls', '-q', '-f', 'name=meshd-')}`
    const initial = snapshot()
    assert.partialDeepStrictEqual(initial, { containers: '', volumes: '', interfaces: '' })
    await run(2 * concurrency, 1)
    const before = {
      heap: heapBytes(),
      ourFiles: filesOf('self'),
      engineFiles: filesOf(dockerd.pid),
    }
    await run(rounds, 1000)
    await eventually(() => assert.deepEqual(snapshot(), initial))
    assert.deepEqual(await engine.list(), [])
    const grown = heapBytes() - before.heap
    const ourFiles = filesOf('self') - before.ourFiles
    const engineFiles = filesOf(dockerd.pid) - before.engineFiles
    const kib = Math.round(grown / 1024)
    t.diagnostic(
      `${rounds} rounds: heap ${kib} KiB, files ${ourFiles}, of the engine ${engineFiles}`,
    )
    assert.ok(grown < slackBytes, `the heap grew by ${kib} KiB`)
    assert.ok(ourFiles <= slackFiles, `${ourFiles} more open files`)
    assert.ok(engineFiles <= slackFiles, `${engineFiles} more open files in the engine`)
    assert.deepEqual(warnings, [])
  })
})
