import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { createServer as createListener } from 'node:net'
import { tmpdir, uptime } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { DockerClient } from '#node/containers/docker/docker-client.ts'
import { DockerEngine } from '#node/containers/docker/docker-engine.ts'
import { isUnreachable } from '#node/containers/engine-fault.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { dockerEngineDeps } from '#test/support/docker/docker-engine-deps.ts'

interface Scenario {
  readonly exitedMsAgo: number
  readonly exitCode?: number
  /** Null for an engine with `--bridge=none`. */
  readonly engineStartedMsAgo: number | null
  readonly hadLiveRestore?: boolean
  readonly hasLiveRestore?: boolean
  readonly containerdCommit?: string
}

const ago = (ms: number): string => new Date(Date.now() - ms).toISOString()

/** Starts a stub engine with one container, `c1`, that has exited. */
async function startStub(t: TestContext, scenario: Scenario) {
  const { exitedMsAgo, engineStartedMsAgo, hadLiveRestore, hasLiveRestore } = scenario
  const owner = { 'mesh.cluster': 'c', 'mesh.node': 'n' }
  const responses: Record<string, object | null> = {
    '/_ping': {},
    '/version': { ApiVersion: '1.41' },
    '/info': {
      LiveRestoreEnabled: hasLiveRestore,
      ContainerdCommit: { ID: scenario.containerdCommit },
    },
    '/networks/bridge': engineStartedMsAgo === null ? null : { Created: ago(engineStartedMsAgo) },
    '/containers/c1/json': {
      State: { Status: 'exited', ExitCode: scenario.exitCode ?? 0, FinishedAt: ago(exitedMsAgo) },
      Config: { Labels: { ...owner, 'mesh.live-restore': String(hadLiveRestore) } },
      HostConfig: {},
      NetworkSettings: {},
    },
  }
  const server = createServer(({ url = '' }, response) => {
    const body = responses[url.replace(/^\/v1\.41|\?.*/g, '')] ?? null
    response.writeHead(body === null ? 404 : 200).end(JSON.stringify(body))
  })
  // Like dockerd, and unlike an HTTP server of Node, it keeps idle connections when it closes.
  const listener = createListener((socket) => server.emit('connection', socket.unref()))
  const dir = mkdtempSync(join(tmpdir(), 'meshd-stub-'))
  const socketPath = join(dir, 's')
  await once(listener.listen(socketPath), 'listening')
  const engine = new DockerEngine(
    { client: new DockerClient(socketPath), cluster: 'c', node: 'n' },
    dockerEngineDeps(systemClock),
  )
  t.after(async () => {
    await engine.close()
    listener.close()
    rmSync(dir, { recursive: true })
  })
  return { engine, listener }
}

const restarted = { exitedMsAgo: 2_000, engineStartedMsAgo: 1_000 }
const liveRestore = { hadLiveRestore: true, hasLiveRestore: true }
const scenarios: readonly (readonly [string, Scenario, boolean])[] = [
  ['while this engine ran', { exitedMsAgo: 1_000, engineStartedMsAgo: 2_000 }, false],
  ['before this engine started', restarted, true],
  ['by the SIGTERM of a stopping engine', { ...restarted, exitCode: 143 }, true],
  ['in a power cut', { ...restarted, exitCode: 255 }, true],
  ['in a power cut, with live-restore', { ...restarted, ...liveRestore, exitCode: 255 }, true],
  [
    'with 255 while an engine with live-restore ran',
    { ...liveRestore, exitedMsAgo: 1_000, engineStartedMsAgo: 2_000, exitCode: 255 },
    false,
  ],
  ['before an engine without a bridge started', { ...restarted, engineStartedMsAgo: null }, true],
  ['while an engine with live-restore was down', { ...restarted, ...liveRestore }, false],
  ['in the restart that enabled live-restore', { ...restarted, hasLiveRestore: true }, true],
  ['in the restart that disabled live-restore', { ...restarted, hadLiveRestore: true }, true],
  [
    'before a reboot, with live-restore',
    { ...restarted, ...liveRestore, exitedMsAgo: (uptime() + 60) * 1000 },
    true,
  ],
  ['after the clock was set back', { exitedMsAgo: 0, engineStartedMsAgo: -600_000 }, false],
]

for (const [name, scenario, expected] of scenarios) {
  test(`an exit ${name} is ${expected ? 'an interruption' : 'a completion'}`, async (t) => {
    const { engine } = await startStub(t, scenario)
    assert.equal((await engine.inspect('c1'))?.isInterrupted ?? false, expected)
  })
}

test('an engine that only serves its open connections is shutting down', async (t) => {
  const { engine, listener } = await startStub(t, { exitedMsAgo: 0, engineStartedMsAgo: 2_000 })
  await engine.describe()
  listener.close()
  assert.equal((await engine.inspect('c1'))?.isInterrupted, true)
  await assert.rejects(engine.describe(), isUnreachable)
})

test('an engine that responds without its containerd fails both health checks', async (t) => {
  const { engine } = await startStub(t, { ...restarted, containerdCommit: 'N/A' })
  await assert.rejects(engine.describe(), /cannot reach containerd/)
  await assert.rejects(engine.ping(), isUnreachable)
})
