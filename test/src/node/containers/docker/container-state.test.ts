import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ContainerInspectInfo } from 'dockerode'
import { imageVolumesOf, lastLineOfLog, stateOf } from '#node/containers/docker/container-state.ts'

const line = (stream: 'stdout' | 'stderr', text: string) => ({
  at: '',
  stream,
  attributes: '',
  text: Buffer.from(text),
})

test('takes the last line of a log from stderr, if there is one', () => {
  assert.equal(lastLineOfLog([line('stdout', 'one\n'), line('stdout', 'two\r\n')]), 'two')
  assert.equal(lastLineOfLog([line('stderr', 'why\n'), line('stdout', 'done\n')]), 'why')
  assert.equal(lastLineOfLog([]), null)
})

const inspect = (FailingStreak: number, ...exitCodes: number[]) => {
  const Log = exitCodes.map((ExitCode, at) => ({
    ExitCode,
    Output: '',
    Start: new Date(at).toISOString(),
  }))
  const Health = { Status: 'unhealthy', FailingStreak, Log }
  const info = {
    State: { Status: 'running', Running: true, Health },
    Config: { Labels: {}, Healthcheck: { Retries: 2 } },
    HostConfig: {},
    NetworkSettings: {},
  }
  return stateOf(info as unknown as ContainerInspectInfo, null)
}

test('a container that a pause has marked unhealthy is so only once its checks fail', () => {
  assert.equal(inspect(0).health, 'starting')
  assert.equal(inspect(0, 0).health, 'healthy')
  assert.equal(inspect(1, 0, 1).health, 'healthy')
  assert.equal(inspect(2, 0, 1, 1).health, 'unhealthy')
  // The engine sends no event for the last step, so the next listing must cause an inspection.
  assert.notEqual(inspect(1, 0, 1).revision, inspect(2, 0, 1, 1).revision)
})

/** The health of a container with a start period of 60 s, which a pause has marked unhealthy. */
const healthAt = (lastCheckMs: number, wasHealthy = false) => {
  const Log = [{ ExitCode: 1, Output: '', Start: new Date(lastCheckMs).toISOString() }]
  const Health = { Status: 'unhealthy', FailingStreak: 9, Log }
  const info = {
    State: { Status: 'running', Running: true, StartedAt: new Date(0).toISOString(), Health },
    Config: { Labels: {}, Healthcheck: { Retries: 3, Interval: 2e9, StartPeriod: 60e9 } },
    HostConfig: {},
    NetworkSettings: {},
  }
  return stateOf(info as unknown as ContainerInspectInfo, null, wasHealthy).health
}

test('a container that was paused in its start period keeps that period, and its retries', () => {
  assert.deepEqual(
    [healthAt(20_000), healthAt(63_000), healthAt(64_000), healthAt(20_000, true)],
    ['starting', 'starting', 'unhealthy', 'unhealthy'],
  )
})

test('only a timeout among the checks that made a container unhealthy is reported', () => {
  assert.equal(inspect(3, -1, -1, -1).timedOutCheckAtMs, 1)
  assert.equal(inspect(2, 0, 1, -1).timedOutCheckAtMs, 2)
  assert.equal(inspect(3, -1, 1, 1).timedOutCheckAtMs, undefined)
})

test('an anonymous volume that the spec does not mount is one of the image', () => {
  const Mounts = [
    { Name: 'named', Destination: '/var/lib', RW: true },
    { Name: 'a'.repeat(64), Destination: '/var/lib/data', RW: true },
    { Name: 'b'.repeat(64), Destination: '/scratch', RW: true },
    { Source: '/srv', Destination: '/srv', RW: true },
  ]
  const info = { Mounts, HostConfig: { Mounts: [{ Target: '/scratch/' }] } }
  assert.deepEqual(imageVolumesOf(info as unknown as ContainerInspectInfo), ['/var/lib/data'])
})
