import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ContainerStatus } from '#model/container-status.ts'
import type { TaskEffect, TaskInput } from '#node/task/task-io.ts'
import { TaskMachine, type TaskMachineOptions } from '#node/task/task-machine.ts'

const created: ContainerStatus = {
  id: 'c1',
  running: false,
  started: false,
  pid: 0,
  exitCode: null,
  isOutOfMemory: false,
  health: 'none',
  address: null,
}
const up: ContainerStatus = {
  ...created,
  running: true,
  started: true,
  pid: 7,
  address: '127.0.0.1:4711',
}
const exited = (exitCode: number, lastLine?: string): ContainerStatus => ({
  ...created,
  started: true,
  exitCode,
  ...(lastLine !== undefined && { lastLine }),
})

const defaults: TaskMachineOptions = {
  desired: 'running',
  lastState: 'assigned',
  targetPorts: new Set([80]),
  probedPorts: [80],
  awaitedPorts: [],
  maxAwaitMs: 60_000,
}
const portless = { targetPorts: new Set<number>(), probedPorts: [] }

/**
 * Returns an effect's kind. For a report, returns its state, with `+` if serving and `~` if
 * draining.
 */
function summarize(effect: TaskEffect): string {
  if (effect.kind !== 'report') return effect.kind
  const { state, serving, draining, err, awaits } = effect.report
  if (awaits !== undefined && !serving) return `${state} for ${awaits}`
  return `${state}${serving ? '+' : ''}${draining ? '~' : ''}${err === '' ? '' : ` (${err})`}`
}

/**
 * Applies each `[input, expected effects, time]` step to a new machine, and asserts the effects.
 */
function runSteps(
  options: Partial<TaskMachineOptions>,
  ...steps: readonly (readonly [TaskInput, string, number?])[]
): TaskMachine {
  const machine = new TaskMachine({ ...defaults, ...options })
  for (const [input, expected, nowMs = 0] of steps) {
    const summary = machine.step(input, nowMs).map(summarize).join(', ')
    assert.equal(summary, expected, JSON.stringify(input))
  }
  return machine
}

const resync = (container: ContainerStatus | null): TaskInput => ({ kind: 'resync', container })
const inspected = (container: ContainerStatus | null): TaskInput => ({
  kind: 'inspected',
  container,
})
const desire = (desired: 'ready' | 'running' | 'shutdown' | 'remove'): TaskInput => ({
  kind: 'desired',
  desired,
})

const probed = (accepted: readonly number[], refused: readonly number[] = []): TaskInput => ({
  kind: 'probed',
  accepted,
  refused,
})

const toCreating = [resync(null), 'accepted, preparing, create'] as const
const toStarting = [{ kind: 'created', container: created }, 'ready, starting, start'] as const
const toProbing = [{ kind: 'started', container: up }, 'probe-ports'] as const
const portAccepts = [probed([80]), 'running+'] as const
const toRunning = [toCreating, toStarting, toProbing, portAccepts] as const

test('a task is created, started, and runs once its port accepts', () => {
  runSteps({}, ...toRunning)
})

test('a task on an overlay network says what it waits for, without serving', () => {
  runSteps(
    { hasOverlays: true },
    toCreating,
    toStarting,
    [{ kind: 'started', container: { ...up, health: 'starting' } }, 'starting for health'],
    [inspected({ ...up, health: 'healthy' }), 'starting for ports, probe-ports'],
    portAccepts,
  )
  runSteps(
    { ...portless, hasOverlays: true },
    toCreating,
    toStarting,
    [{ kind: 'awaiting-sockets', container: up }, 'starting for ports'],
    [{ kind: 'started', container: up }, 'running+'],
  )
})

test('a task without ports is running as soon as it has started', () => {
  runSteps(portless, toCreating, toStarting, [{ kind: 'started', container: up }, 'running+'])
})

test('a task with only UDP ports is not probed, but is drained', () => {
  runSteps(
    { probedPorts: [] },
    toCreating,
    toStarting,
    [{ kind: 'started', container: up }, 'running+'],
    [desire('shutdown'), 'running~, drain'],
  )
})

test('probes only the TCP ports', () => {
  const machine = runSteps({ targetPorts: new Set([53, 80]) }, toCreating, toStarting, toProbing)
  assert.deepEqual(machine.probeTargets, [
    { port: 80, address: '127.0.0.1:4711', request: undefined },
  ])
})

test('creates but does not start a task whose desired state is ready', () => {
  runSteps(
    { desired: 'ready' },
    toCreating,
    [{ kind: 'created', container: created }, 'ready'],
    [desire('running'), 'starting, start'],
  )
})

const closed = (port: number): string =>
  `(target port ${port} is closed: nothing in the task listens on 0.0.0.0:${port})`

test('a port that never opens is a warning, and the task runs after 30 s', () => {
  runSteps(
    {},
    toCreating,
    toStarting,
    [{ kind: 'started', container: up }, 'probe-ports', 1_000],
    [probed([], [80]), 'starting', 5_999],
    [probed([], [80]), `starting ${closed(80)}`, 6_000],
    [probed([], [80]), '', 30_999],
    [probed([], [80]), `running+ ${closed(80)}`, 31_000],
    [probed([80]), 'running+', 90_000],
  )
})

const twoPorts = { probedPorts: [80, 9090], awaitedPorts: [80, 9090], maxAwaitMs: Infinity }

test('a successor serves its open ports, and runs only when all awaited ones accept', () => {
  const partly = [probed([9090], [80]), 'starting+'] as const
  const late = [probed([], [80]), `starting+ ${closed(80)}`, 3_600_000] as const
  const started = [toCreating, toStarting, toProbing, partly] as const
  runSteps(twoPorts, ...started, late, [probed([80]), 'running+'])
  runSteps(twoPorts, ...started, [desire('shutdown'), 'starting~, drain'])
  const unpublished = {
    kind: 'ports-changed',
    targetPorts: new Set([9090]),
    probedPorts: [9090],
    awaitedPorts: [9090],
  } as const
  runSteps(twoPorts, ...started, late, [unpublished, 'running+'])
  runSteps({ ...twoPorts, maxAwaitMs: 60_000 }, ...started, [
    probed([], [80]),
    `running+ ${closed(80)}`,
    60_000,
  ])
})

test('a healthy task runs with a closed port, unless that port is awaited', () => {
  const healthy = [
    { kind: 'started', container: { ...up, health: 'healthy' } },
    'probe-ports',
  ] as const
  runSteps({}, toCreating, toStarting, healthy, [probed([], [80]), `running+ ${closed(80)}`])
  runSteps(twoPorts, toCreating, toStarting, healthy, [probed([], [80, 9090]), 'starting'])
})

test('a task with a health check is not running until it is healthy', () => {
  const starting: ContainerStatus = { ...up, health: 'starting' }
  runSteps(
    {},
    toCreating,
    toStarting,
    [{ kind: 'started', container: starting }, ''],
    [probed([80]), '', 60_000],
    [inspected({ ...up, health: 'healthy' }), 'probe-ports'],
    portAccepts,
    [inspected({ ...up, health: 'unhealthy' }), 'running~, drain'],
    [{ kind: 'drained' }, 'stop'],
    [{ kind: 'stopped', container: exited(143) }, 'failed (unhealthy container)'],
  )
})

test('reports an exit with its code and its last line or an OOM kill', () => {
  runSteps({}, ...toRunning, [inspected(exited(0)), 'complete'])
  runSteps({}, ...toRunning, [inspected(exited(1)), 'failed (task: non-zero exit (1))'])
  runSteps({}, ...toRunning, [
    inspected(exited(2, 'no disk')),
    'failed (task: non-zero exit (2): no disk)',
  ])
  const killed: ContainerStatus = { ...exited(137, 'x'), isOutOfMemory: true }
  runSteps({}, ...toRunning, [
    inspected(killed),
    'failed (task: non-zero exit (137): out of memory)',
  ])
  const maybeOom = { ...exited(137, 'x'), memoryLimitBytes: 8 * 2 ** 20 }
  const hint = 'killed, perhaps out of memory: its limit is 8 MiB'
  runSteps({}, ...toRunning, [inspected(maybeOom), `failed (task: non-zero exit (137): ${hint})`])
  runSteps({}, ...toRunning, [
    inspected(exited(137, 'x')),
    'failed (task: non-zero exit (137): killed; perhaps the machine ran short of memory)',
  ])
})

test('a task fails if its container exits before the first inspection', () => {
  runSteps({}, toCreating, toStarting, [
    { kind: 'started', container: exited(1) },
    'failed (task: non-zero exit (1))',
  ])
})

test('drains a task before it sends the stop signal', () => {
  const machine = runSteps(
    {},
    ...toRunning,
    [desire('shutdown'), 'running~, drain'],
    [desire('remove'), ''],
    [{ kind: 'drained' }, 'stop'],
    [{ kind: 'drained' }, ''],
    [{ kind: 'stopped', container: exited(0) }, 'shutdown'],
  )
  assert.equal(machine.isActive, false)
})

test('stops a task that never served without draining it', () => {
  runSteps(
    {},
    toCreating,
    toStarting,
    toProbing,
    [desire('shutdown'), 'starting~, stop'],
    [probed([80]), ''],
    [{ kind: 'stopped', container: exited(0) }, 'shutdown'],
  )
})

test('a task that exits while draining is shut down, not failed', () => {
  runSteps(
    {},
    ...toRunning,
    [desire('shutdown'), 'running~, drain'],
    [inspected(exited(1)), 'shutdown'],
    [{ kind: 'drained' }, ''],
  )
})

test('a shutdown during create or start waits for the result', () => {
  runSteps(
    {},
    toCreating,
    [desire('shutdown'), 'cancel-create'],
    [{ kind: 'created', container: created }, 'ready, shutdown'],
  )
  runSteps(
    {},
    toCreating,
    [desire('shutdown'), 'cancel-create'],
    [{ kind: 'create-failed', reason: 'x', isRetryable: false }, 'shutdown'],
  )
  runSteps(
    {},
    toCreating,
    toStarting,
    [desire('shutdown'), ''],
    [{ kind: 'started', container: up }, 'starting~, stop'],
  )
})

test('a failed create rejects the task, and a failed start fails it', () => {
  runSteps({}, toCreating, [
    { kind: 'create-failed', reason: 'no such image', isRetryable: false },
    'rejected (no such image)',
  ])
  runSteps({}, toCreating, toStarting, [
    { kind: 'start-failed', reason: 'no program' },
    'failed (no program)',
  ])
})

test('a task fails if its container is removed externally', () => {
  runSteps({}, ...toRunning, [
    inspected(null),
    'failed (its container was removed outside of meshd)',
  ])
})

test('a container that is pruned before its start is created again', () => {
  runSteps(
    { desired: 'ready' },
    toCreating,
    [{ kind: 'created', container: created }, 'ready'],
    [inspected(null), 'create'],
    [{ kind: 'created', container: created }, ''],
    [desire('running'), 'starting, start'],
  )
})

test('an unassigned task is drained, stopped, removed and withdrawn', () => {
  runSteps(
    {},
    ...toRunning,
    [{ kind: 'unassigned' }, 'running~, drain'],
    [{ kind: 'drained' }, 'stop'],
    [{ kind: 'stopped', container: exited(0) }, 'shutdown, remove'],
    [{ kind: 'removed' }, 'withdraw'],
    [inspected(null), ''],
  )
  runSteps(
    {},
    ...toRunning,
    [inspected(exited(1)), 'failed (task: non-zero exit (1))'],
    [{ kind: 'unassigned' }, 'remove'],
  )
})

test('a running container is adopted, and serves without a gap', () => {
  runSteps({ lastState: 'running' }, [resync(up), 'probe-ports'], portAccepts)
  runSteps({ lastState: 'running', ...portless }, [resync(up), 'running+'])
  runSteps({ lastState: 'running', desired: 'shutdown' }, [resync(up), 'running~, drain'])
})

test('an adopted container that was never reported running is probed first', () => {
  runSteps({ lastState: 'ready' }, [resync(up), 'starting, probe-ports'], portAccepts)
})

test('reports an exit or removal that happened while no daemon ran', () => {
  runSteps({ lastState: 'running' }, [resync(exited(3)), 'failed (task: non-zero exit (3))'])
  runSteps({ lastState: 'running' }, [
    resync(null),
    'failed (its container was removed outside of meshd)',
  ])
  runSteps({ lastState: 'running', desired: 'shutdown' }, [resync(null), 'shutdown'])
})

test('a task that has ended never starts again', () => {
  runSteps(
    { lastState: 'failed' },
    [resync(null), ''],
    [desire('running'), ''],
    [{ kind: 'unassigned' }, 'withdraw'],
  )
  runSteps(
    { lastState: 'orphaned' },
    [resync(up), 'stop'],
    [{ kind: 'stopped', container: exited(0) }, ''],
    [{ kind: 'unassigned' }, 'remove'],
  )
})

test('a resync repeats the effect that got no response, unless it succeeded', () => {
  runSteps({}, toCreating, [resync(null), 'create'], [resync(created), 'ready, starting, start'])
  runSteps({}, toCreating, toStarting, [resync(created), 'start'], [resync(up), 'probe-ports'])
  runSteps({}, toCreating, toStarting, toProbing, [resync(up), 'probe-ports'])
  runSteps(
    {},
    ...toRunning,
    [resync(up), ''],
    [resync(exited(1)), 'failed (task: non-zero exit (1))'],
  )
  runSteps(
    {},
    ...toRunning,
    [{ kind: 'unassigned' }, 'running~, drain'],
    [resync(up), ''],
    [{ kind: 'drained' }, 'stop'],
    [resync(up), 'stop'],
    [resync(exited(0)), 'shutdown, remove'],
    [resync(exited(0)), 'remove'],
    [resync(null), 'withdraw'],
  )
})

test('a task that stops with its daemon fails, so that it is replaced', () => {
  runSteps(
    {},
    ...toRunning,
    [{ kind: 'daemon-stopping' }, 'running~, drain'],
    [{ kind: 'drained' }, 'stop'],
    [{ kind: 'stopped', container: exited(0) }, 'failed (the daemon of its node was stopped)'],
  )
})

const pullFailed = (isRetryable = true): TaskInput => ({
  kind: 'create-failed',
  reason: 'no response',
  isRetryable: isRetryable,
})

test('retries a failed pull with back-off, and then rejects the task', () => {
  const machine = new TaskMachine(defaults)
  machine.step(resync(null), 0)
  const delays: (number | string)[] = []
  for (let attempt = 0; attempt < 5; attempt++) {
    for (const effect of machine.step(pullFailed(), 0)) {
      if (effect.kind === 'retry-create') delays.push(effect.delayMs)
      if (effect.kind === 'report') delays.push(`${effect.report.state} ${effect.report.err}`)
    }
    machine.step({ kind: 'retry-due' }, 0)
  }
  const retrying = 'preparing no response'
  const expected = [
    retrying,
    1000,
    retrying,
    2000,
    retrying,
    4000,
    retrying,
    8000,
    'rejected no response',
  ]
  assert.deepEqual(delays, expected)
})

test('clears the pull error once the container is created', () => {
  runSteps(
    {},
    toCreating,
    [pullFailed(), 'preparing (no response), retry-create'],
    [{ kind: 'retry-due' }, 'preparing (no response), create'],
    [{ kind: 'created', container: created }, 'ready, starting, start'],
  )
})

test('a shutdown ends the back-off', () => {
  runSteps(
    {},
    toCreating,
    [pullFailed(), 'preparing (no response), retry-create'],
    [desire('shutdown'), 'shutdown'],
    [{ kind: 'retry-due' }, ''],
  )
})

test('reports pull progress only while the container is being created', () => {
  const machine = runSteps({}, toCreating)
  const [effect] = machine.step({ kind: 'progress', text: 'pulling x: 1 of 3 layers' }, 0)
  assert.ok(effect?.kind === 'report')
  assert.equal(effect.report.message, 'pulling x: 1 of 3 layers')
  runSteps({}, toCreating, toStarting, [{ kind: 'progress', text: 'late' }, ''])
})

test('a paused container leaves the routes until it is unpaused', () => {
  const machine = runSteps({}, ...toRunning)
  const [paused] = machine.step(inspected({ ...up, paused: true }), 0)
  assert.ok(paused?.kind === 'report')
  assert.deepEqual([paused.report.serving, paused.report.message], [false, 'container is paused'])
  assert.equal(paused.report.isPaused, true)
  const [resumed] = machine.step(inspected(up), 0)
  assert.ok(resumed?.kind === 'report')
  assert.deepEqual([resumed.report.serving, resumed.report.message], [true, 'started'])
})

test('stops a container that was restarted externally', () => {
  const first = { ...up, startedAt: '1' }
  const again = { ...up, startedAt: '2', pid: 8 }
  runSteps(
    portless,
    toCreating,
    toStarting,
    [{ kind: 'started', container: first }, 'running+'],
    [inspected(again), 'running~, stop'],
  )
})

test('stops the container of a terminated task if it is started again', () => {
  runSteps(
    portless,
    toCreating,
    toStarting,
    [{ kind: 'started', container: up }, 'running+'],
    [inspected(exited(1)), 'failed (task: non-zero exit (1))'],
    [inspected(up), 'stop'],
    [{ kind: 'stopped', container: exited(137) }, ''],
  )
})

test('the error of an unhealthy task includes the output of its check', () => {
  const unhealthy = { ...up, health: 'unhealthy', healthOutput: 'no response' } as const
  runSteps(
    portless,
    toCreating,
    toStarting,
    [{ kind: 'started', container: { ...up, health: 'starting' } }, ''],
    [inspected(unhealthy), 'starting~, stop'],
    [
      { kind: 'stopped', container: exited(143) },
      'failed (unhealthy container: no response (it was never healthy; a slow start needs a longer start_period))',
    ],
  )
})

test('the error of a task with secrets includes none of its output', () => {
  const options = { ...portless, hasSecrets: true }
  runSteps(options, toCreating, toStarting, [
    { kind: 'started', container: exited(1, 'hunter2') },
    'failed (task: non-zero exit (1): see `meshctl service logs`)',
  ])
  runSteps(
    options,
    toCreating,
    toStarting,
    [{ kind: 'started', container: { ...up, health: 'starting' } }, ''],
    [inspected({ ...up, health: 'unhealthy', healthOutput: 'hunter2' }), 'starting~, stop'],
    [
      { kind: 'stopped', container: exited(143, 'hunter2') },
      'failed (unhealthy container: see `docker inspect` on its node (it was never healthy; a slow start needs a longer start_period))',
    ],
  )
})

test('the error of an unhealthy task has no password of its health check', () => {
  const healthCheck = ['CMD-SHELL', 'wget -q -O- redis://:hunter2@localhost']
  const healthOutput = 'wget: bad url: redis://:hunter2@localhost'
  runSteps(
    { ...portless, healthCheck },
    toCreating,
    toStarting,
    [{ kind: 'started', container: { ...up, health: 'starting' } }, ''],
    [inspected({ ...up, health: 'unhealthy', healthOutput }), 'starting~, stop'],
    [
      { kind: 'stopped', container: exited(143) },
      'failed (unhealthy container: wget: bad url: redis://:${healthcheck}@localhost (it was never healthy; a slow start needs a longer start_period))',
    ],
  )
})

test('the error of a task has its output without the values of its variables', () => {
  const options = { ...portless, env: ['DATABASE_URL=postgres://app:correct-horse@db'] }
  runSteps(options, toCreating, toStarting, [
    { kind: 'started', container: exited(1, 'cannot connect to postgres://app:correct-horse@db') },
    'failed (task: non-zero exit (1): cannot connect to ${DATABASE_URL})',
  ])
  const start = '.'.repeat(190)
  runSteps(options, toCreating, toStarting, [
    { kind: 'started', container: exited(1, `${start}correct-ho`) },
    `failed (task: non-zero exit (1): ${start}\${DATABASE_URL})`,
  ])
})

test('an early health check makes a task run only together with an open port', () => {
  const early: ContainerStatus = { ...up, health: 'healthy', isHealthyEarly: true }
  const toClosedPort = [
    toCreating,
    toStarting,
    [{ kind: 'started', container: early }, 'probe-ports'],
    [probed([], [80]), 'starting'],
  ] as const
  runSteps({}, ...toClosedPort, portAccepts)
  const machine = runSteps({}, ...toClosedPort, [
    inspected({ ...up, health: 'healthy' }),
    'probe-ports',
  ])
  assert.match(
    machine
      .step(probed([], [80]), 0)
      .map(summarize)
      .join(),
    /^running/,
  )
})

test('a task that runs by an early health check keeps serving under a new daemon', () => {
  const unchecked: ContainerStatus = { ...up, health: 'starting' }
  runSteps({ lastState: 'running' }, [resync(unchecked), 'probe-ports'], portAccepts)
})
