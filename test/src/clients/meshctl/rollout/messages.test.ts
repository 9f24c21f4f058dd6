// What `service create` and `stack deploy` print while a task passes through given states.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Json } from '#mesh/base/json.ts'
import { explainVolume, formatPendingError, pendingCauseOf } from '#manager/scheduler/explain.ts'
import type { Task, TaskCause } from '#model/docker.ts'
import { errorKeyOf } from '#clients/meshctl/output/progress.ts'
import { resultOfExit, unhealthy } from '#node/task/task-result.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { reportListening } from '#test/support/fakes/listening-tasks.ts'
import { reportedError } from '#manager/orchestrator/task-status.ts'
import type { TaskRecord } from '#model/observed.ts'
import type { ContainerStatus } from '#model/container-status.ts'

type Step = readonly [
  State: Task['Status']['State'],
  Err?: string,
  Restarts?: number,
  Cause?: TaskCause,
]

const closedPorts = (Ports: string, ...Listeners: string[]): TaskCause => ({
  Code: 'ports-closed',
  Ports,
  Listeners,
})

const commands = {
  service: 'service create --name web --route a.test:80 -p 81:8080 -p 82:80 i',
  stack: 'stack deploy -c - s',
}
const input = `services:
  web:
    image: i
    ports: ["81:8080", "82:80"]
    deploy: {labels: {mesh.route: "a.test:80"}, update_config: {monitor: 100ms}}`

/** Runs a command, and lets its task take one step between two polls. */
async function deploy(
  command: string,
  steps: Step[],
  hasEdge = true,
): Promise<{ out: string; err: string }> {
  await using server = await startApi()
  const { mesh, socketPath } = server
  if (hasEdge) await meshctl(socketPath, ['edge', 'enable'])
  const reason = 'looking for existing data of volume v'
  const explanation = explainVolume({ filter: 'volume', reason, hint: 'wait', isRoutine: true }, 3)
  const pending = formatPendingError(explanation)
  mesh.pendingCause = pendingCauseOf(explanation)
  mesh.pendingServices.set('web', pending).set('s_web', pending)
  const onSleep = (): void => {
    const [task] = mesh.view().catalog.list('task')
    const [State, Err, Restarts, Cause] = steps.shift() ?? []
    if (task === undefined || State === undefined) return
    // A task that is ready waits to restart, and has the error of its predecessor.
    const Status = { State, Timestamp: '' }
    const progress =
      State === 'ready'
        ? { DesiredState: 'ready', PreviousErr: Err, PreviousCause: Cause, Status }
        : { DesiredState: 'running', Status: { ...Status, Err, Cause } }
    const fields = { NodeID: mesh.self, Restarts, ...progress }
    const body = JSON.parse(JSON.stringify({ ...(task.body as object), ...fields })) as Json
    mesh.apply([{ kind: 'update', object: { ...task, body }, ifVersion: task.version }])
    if (hasEdge) reportListening(mesh, [80])
  }
  const result = await meshctl(socketPath, command.split(' '), { input, onSleep })
  assert.equal(result.code, 0, result.err)
  return result
}

for (const [name, command] of Object.entries(commands)) {
  test(`${name}: a crash loop is told once, and the search for a volume is no error`, async () => {
    const loop = [1, 2, 3].flatMap((count): Step[] => [
      ['failed', `container ${'0'.repeat(64)} exited`, count],
      ['ready', `container ${String(count).repeat(64)} exited`, count],
      ['starting', '', count],
    ])
    const { out } = await deploy(command, [...loop, ['running', '', 3]])
    assert.equal(out.match(/exited/g)?.length, 1, out)
    assert.match(out, /: looking for existing data of volume v\n/)
    assert.doesNotMatch(out, /no suitable node/)
    assert.match(out, /running.*\n.* converged\nreachable at:\n {2}https:\/\/a.test\n/)
  })

  test(`${name}: a crash is told once although its output has a time`, async () => {
    const loop = ['(1): 03:54:42', '(1): 03:55:07', '(2): 03:55:30'].map((text, at): Step => [
      'ready',
      `task: non-zero exit ${text} [emerg]`,
      at + 1,
      { Code: 'exited', ExitCode: Number(text[1]) },
    ])
    const { out } = await deploy(command, [...loop, ['running', '', 3]])
    assert.deepEqual(out.match(/exit \(\d\)/g), ['exit (1)', 'exit (2)'])
  })

  test(`${name}: a failed pull is told once although its source port changes`, async () => {
    const loop = [1, 2, 3].map((count): Step => [
      'ready',
      `read udp [::1]:4000${count}->[::1]:53: refused`,
      count,
    ])
    const { out } = await deploy(command, [...loop, ['running', '', 3]])
    assert.equal(out.match(/refused/g)?.length, 1, out)
  })

  test(`${name}: a closed target port is not called reachable`, async () => {
    const closed = 'target port 8080 is closed: x; it listens on 80'
    const { out, err } = await deploy(command, [
      ['starting', closed, 0, closedPorts('8080', '80')],
      ['running', closed, 0, closedPorts('8080', '80')],
    ])
    assert.match(out, /waiting for port 8080; it listens on 80\n/)
    assert.equal((out + err).match(/is closed/g)?.length, 1)
    assert.match(out, /a.test\n( {2}http:\S+:82\n){3}waiting for .*\n {2}http:\S+:81\n/)
    assert.doesNotMatch(err, /no task serves/)
  })

  test(`${name}: a task without a route or an open port gets a warning`, async () => {
    const { out, err } = await deploy(
      command,
      [['running', 'target ports 80,8080 are closed: x', 0, closedPorts('80,8080')]],
      false,
    )
    assert.doesNotMatch(out, /reachable/)
    assert.match(err, /warning: no task serves http:\/\/127.0.0.1:81/)
  })
}

/** Returns the key of the error that a node reports for a container. */
function keyOf(resultOf: typeof resultOfExit, exitCode: number, output: string): string {
  const container = { exitCode, lastLine: output, healthOutput: output } as ContainerStatus
  const error = reportedError({ ...resultOf(container), exitCode } as TaskRecord)
  return errorKeyOf({ Status: { Timestamp: '', State: 'failed', ...error } })
}

test("recognises a node's error again if only numbers in the task's output differ", () => {
  for (const resultOf of [resultOfExit, unhealthy]) {
    assert.equal(keyOf(resultOf, 1, 'failed at 10:00'), keyOf(resultOf, 1, 'failed at 10:05'))
    assert.notEqual(keyOf(resultOf, 1, 'failed'), keyOf(resultOf, 1, 'refused'))
  }
  assert.notEqual(keyOf(resultOfExit, 1, 'failed'), keyOf(resultOfExit, 2, 'failed'))
})
