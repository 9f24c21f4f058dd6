import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { isEngineFault } from '#node/containers/engine-fault.ts'
import { ProcessEngine } from '#node/containers/process/process-engine.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { eventually } from '#test/support/eventually.ts'
import { containerRequest } from '../container-request.ts'

const ms = 1e6

function open(t: TestContext): { engine: ProcessEngine; dir: string } {
  const dir = mkdtempSync(join(tmpdir(), 'meshd-health-'))
  const environment = { PATH: process.env['PATH'] }
  const engine = new ProcessEngine({ clock: systemClock, log: silentLog, environment })
  t.after(async () => {
    await engine.close()
    rmSync(dir, { recursive: true })
  })
  return { engine, dir }
}

test('follows the health check, and reports its output when unhealthy', async (t) => {
  const { engine, dir } = open(t)
  const Test = ['CMD-SHELL', 'test -e good || { echo not good; false; }']
  const Healthcheck = {
    Test,
    Interval: 20 * ms,
    Retries: 2,
    StartPeriod: 60e9,
    StartInterval: 20 * ms,
  }
  const settings = { Dir: dir, Hostname: 'me', Healthcheck }
  const args = ['sh', '-c', 'echo "$HOSTNAME" > name; exec sleep 60']
  const { id } = await engine.create(containerRequest('h1', { args, settings }))
  await engine.start(id)
  assert.equal((await engine.inspect(id))?.health, 'starting')
  const waitForHealth = (health: string): Promise<unknown> =>
    eventually(async () => assert.equal((await engine.inspect(id))?.health, health))
  writeFileSync(join(dir, 'good'), '')
  await waitForHealth('healthy')
  rmSync(join(dir, 'good'))
  await waitForHealth('unhealthy')
  assert.equal((await engine.inspect(id))?.healthOutput, 'not good')
})

test('passes a host-mode port to the task as PORT', async (t) => {
  const { engine } = open(t)
  const hostPorts = [{ protocol: 'tcp', targetPort: 80, publishedPort: 18_099 }] as const
  const request = containerRequest('p1', {
    args: ['sh', '-c', 'echo "$HOST:$PORT"; exit 1'],
    hostPorts,
    targetPorts: [80],
  })
  const { id } = await engine.create(request)
  await engine.start(id)
  const state = await eventually(async () => {
    const seen = await engine.inspect(id)
    assert.equal(seen?.running, false)
    return seen
  })
  assert.equal(state?.lastLine, '0.0.0.0:18099')
})

const refusedWith =
  (reason: string) =>
  (error: unknown): boolean => {
    assert.ok(isEngineFault(error))
    assert.deepEqual(error.fault, { code: 'engine/refused', reason })
    return true
  }

test('rejects container-only settings by name', async (t) => {
  const { engine } = open(t)
  const mount = { Mounts: [{ Type: 'tmpfs', Target: '/x' }] } as const
  const request = containerRequest('m1', { args: ['true'], settings: mount })
  await assert.rejects(
    engine.create(request),
    refusedWith('the process runtime does not support Mounts'),
  )
  const logged = containerRequest('m2', { args: ['true'], logDriver: { Name: 'syslog' } })
  await assert.rejects(
    engine.create(logged),
    refusedWith('the process runtime does not support LogDriver'),
  )
})

test('start fails with the name of a missing working directory', async (t) => {
  const { engine } = open(t)
  const settings = { Dir: '/no/such/folder' }
  const { id } = await engine.create(containerRequest('d1', { args: ['true'], settings }))
  await assert.rejects(engine.start(id), /\/no\/such\/folder/)
})

test('a check timeout may exceed 32 bits of milliseconds or be a fraction of one', async (t) => {
  const { engine } = open(t)
  const cases = [
    { Test: ['CMD', 'sleep', '0.05'], Timeout: 720 * 3_600_000 * ms, health: 'healthy' },
    { Test: ['CMD-SHELL', 'sleep 2; true'], Timeout: 1.5 * ms, health: 'unhealthy' },
  ]
  for (const { health, ...check } of cases) {
    const settings = { Healthcheck: { ...check, Interval: 10 * ms, Retries: 1 } }
    const { id } = await engine.create(
      containerRequest(health, { args: ['sleep', '60'], settings }),
    )
    await engine.start(id)
    await eventually(async () => assert.equal((await engine.inspect(id))?.health, health))
  }
})

test('where host commands are denied, no command, check or environment of a task runs', async (t) => {
  const deps = { clock: systemClock, log: silentLog, environment: {} }
  const engine = new ProcessEngine({ ...deps, hostCommands: 'deny' })
  t.after(() => engine.close())
  const builtin = { image: 'meshd/whoami', command: [], args: [] }
  const settings = { Healthcheck: { Test: ['CMD', 'true'] } }
  for (const denied of [{ args: ['true'] }, { command: ['true'] }, { settings }]) {
    const request = containerRequest('denied', { ...builtin, ...denied })
    await assert.rejects(engine.create(request), /only the built-in image/)
  }
  const env = ['NODE_OPTIONS=--require=/injected.js']
  const { id } = await engine.create(containerRequest('allowed', { ...builtin, env }))
  await engine.start(id)
  const variables = readFileSync(`/proc/${(await engine.inspect(id))?.pid}/environ`, 'utf8')
  assert.doesNotMatch(variables, /injected/)
})

test('early checks find a task healthy before its interval, and their failures do not count', async (t) => {
  const { engine, dir } = open(t)
  const Test = ['CMD-SHELL', 'echo >> checks; test -e good']
  const settings = { Dir: dir, Healthcheck: { Test, Interval: 3600e9, Retries: 1 } }
  const request = containerRequest('h2', { args: ['sleep', '60'], settings, hasEarlyChecks: true })
  const { id } = await engine.create(request)
  await engine.start(id)
  await eventually(() => assert.ok(readFileSync(join(dir, 'checks')).length >= 2))
  assert.equal((await engine.inspect(id))?.health, 'starting')
  writeFileSync(join(dir, 'good'), '')
  await eventually(async () => assert.equal((await engine.inspect(id))?.health, 'healthy'))
})
