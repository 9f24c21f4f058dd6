// The type of an engine scenario, and the helpers with which scenarios act and wait.
import assert from 'node:assert/strict'
import { isNotFound } from '#clients/api-client/client-error.ts'
import type { ApiNode, ApiTask } from '#model/responses/objects.ts'
import { runProgram } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import type { EngineFixture, Machine } from '#test/support/docker/engine-fixture.ts'
import { ok } from '#test/support/meshctl.ts'

/** One end-to-end test that runs on a shared `EngineFixture`. */
export interface Scenario {
  readonly name: string
  /** Restricts the scenario to one runtime. By default it runs on both. */
  readonly only?: 'docker' | 'process'
  readonly needsDockerCli?: boolean
  /**
   * Puts the scenario in the long tier. The time that CI takes is no reason by itself.
   *
   * - `rule-tested-in-ci`: a simulation, or a test with a fake engine, proves the rule.
   * - `variant-in-ci`: a scenario in CI takes the same path with other settings.
   * - `real-timeout`: it has to wait for a timeout or a schedule.
   * - `slow-program`: it starts or builds a large outside program.
   */
  readonly longReason?: 'rule-tested-in-ci' | 'variant-in-ci' | 'real-timeout' | 'slow-program'
  readonly run: (fixture: EngineFixture) => Promise<void>
}

/** The published port of the service `web`. */
export const webPort = 18_080
/** Timeout of each wait in a scenario. */
export const timeoutMs = 60_000

/** Image and arguments of a task that does nothing. */
export const idle = ['busybox', 'sleep', '1000']
const quickFlags = ['--no-resolve-image', '--stop-signal', 'SIGKILL', '--update-monitor', '500ms']

/** Creates a service without waiting for it, because some of them never converge. */
export const createService = (
  { machines }: EngineFixture,
  name: string,
  flags: readonly string[],
  command: readonly string[] = idle,
): Promise<string> =>
  ok(machines[0], 'service', 'create', '-d', '--name', name, ...quickFlags, ...flags, ...command)

/** Removes services without waiting for their containers. */
export const removeServices = ({ machines }: EngineFixture, ...names: string[]): Promise<string> =>
  ok(machines[0], 'service', 'rm', ...names)

/** Waits until the output of `service ps` matches. */
export function waitForPs(fixture: EngineFixture, name: string, pattern: RegExp): Promise<void> {
  return waitFor(`service ps ${name} matches ${pattern}`, async () => {
    assert.match(await ok(fixture.machines[0], 'service', 'ps', '--no-trunc', name), pattern)
    return true
  })
}

/** A task with the status fields that the API client's type omits. */
export interface InspectedTask extends ApiTask {
  readonly Status: ApiTask['Status'] & {
    readonly ContainerStatus?: { readonly ContainerID?: string; readonly PID?: number }
    readonly PortStatus?: { readonly Ports?: readonly { readonly PublishedPort?: number }[] }
  }
}

/** Returns all tasks of a service, in any state. A removed service has none. */
export const tasksOf = (
  fixture: EngineFixture,
  service: string,
): Promise<readonly InspectedTask[]> =>
  fixture.withClient(fixture.machines[0], (client) =>
    client
      .call('GET /tasks', { query: { filters: { service: [service] } } })
      .catch((error: unknown) => {
        if (isNotFound(error)) return []
        throw error
      }),
  )

/** Waits until `state | message | error` of one of the service's tasks matches. */
export function waitForStatus(
  fixture: EngineFixture,
  service: string,
  pattern: RegExp,
): Promise<void> {
  return waitFor(`a task of ${service} matches ${pattern}`, async () => {
    const statuses = (await tasksOf(fixture, service)).map(({ Status }) =>
      [Status.State, Status.Message, Status.Err].join(' | '),
    )
    if (statuses.some((status) => pattern.test(status))) return true
    throw new Error(statuses.join('\n'))
  })
}

/** A task with its machine and container. */
export interface PlacedTask {
  readonly task: InspectedTask
  readonly machine: Machine
  readonly containerId: string
}

/** Returns the assigned tasks whose desired state is running. */
export async function placedTasksOf(
  fixture: EngineFixture,
  service: string,
): Promise<readonly PlacedTask[]> {
  const [tasks, nodes] = await Promise.all([
    tasksOf(fixture, service),
    fixture.withClient(fixture.machines[0], (client) => client.call('GET /nodes')),
  ])
  const names = new Map(nodes.map(({ ID, Description }) => [ID, Description.Hostname]))
  return tasks.flatMap((task) => {
    const name = names.get(task.NodeID ?? '')
    const machine = fixture.machines.find((each) => each.name === name)
    if (machine === undefined || task.DesiredState !== 'running') return []
    return [{ task, machine, containerId: task.Status.ContainerStatus?.ContainerID ?? '' }]
  })
}

interface RunningTask {
  readonly id: string
  readonly node: string
}

/** Returns the tasks whose desired and current state are both running. */
export async function runningTasksOf(
  fixture: EngineFixture,
  service: string,
): Promise<readonly RunningTask[]> {
  const placedTasks = await placedTasksOf(fixture, service)
  return placedTasks
    .filter(({ task }) => task.Status.State === 'running')
    .map(({ task, machine }) => ({ id: task.ID, node: machine.name }))
}

/** Waits until a service has exactly one task and it is running. Returns that task. */
export async function waitForSingleTask(
  fixture: EngineFixture,
  service: string,
): Promise<PlacedTask> {
  let found: PlacedTask | null = null
  await waitFor(`${service} has one running task`, async () => {
    const [placed, ...more] = await placedTasksOf(fixture, service)
    const isRunning = placed?.task.Status.State === 'running' && more.length === 0
    found = isRunning ? placed : null
    if (isRunning) return true
    throw new Error(JSON.stringify((await tasksOf(fixture, service)).map(({ Status }) => Status)))
  })
  return found as unknown as PlacedTask
}

/** Runs a program in the task's container, or on the host for a process. Returns its output. */
export async function execInTask(
  { machine: { engine }, containerId }: PlacedTask,
  ...argv: string[]
): Promise<string> {
  if (engine !== null) return engine.docker('exec', containerId, ...argv)
  const [file = '', ...args] = argv
  const { code, stdout, stderr } = await runProgram(file, args)
  assert.equal(code, 0, stderr)
  return stdout
}

/** Sends SIGKILL to the task's main process, bypassing meshd. */
export async function killTask({
  machine: { engine },
  containerId,
  task,
}: PlacedTask): Promise<void> {
  if (engine === null) process.kill(task.Status.ContainerStatus?.PID ?? 0, 'SIGKILL')
  else await engine.docker('kill', containerId)
}

/** Returns the sorted task ids. */
export const idsOf = (tasks: readonly RunningTask[]): readonly string[] =>
  tasks.map(({ id }) => id).sort()

/** Waits until n1, n2 and n3 run `counts` tasks of the service, and as many containers. */
export async function waitForSpread(
  fixture: EngineFixture,
  service: string,
  counts: readonly number[],
) {
  await waitFor(`${service} is spread ${counts.join()}`, async () => {
    const tasks = await runningTasksOf(fixture, service)
    const actual = fixture.machines.map(
      ({ name }) => tasks.filter(({ node }) => node === name).length,
    )
    assert.deepEqual(actual, counts)
    return true
  })
  for (const [at, machine] of fixture.machines.entries()) {
    if (machine.engine === null || counts[at] === 0) continue
    await waitFor(`${machine.name} has as many containers`, async () => {
      return (await fixture.containers(machine, service)).length === counts[at]
    })
  }
}

/** Returns the ids of the service's containers on all machines. */
export const allContainers = async (
  fixture: EngineFixture,
  service: string,
  filter: 'running' | 'all' = 'running',
): Promise<readonly string[]> => {
  const each = fixture.machines.map((machine) => fixture.containers(machine, service, filter))
  return (await Promise.all(each)).flat()
}

/** Returns `id start-time` of each running container. A restart or replacement changes it. */
export async function containerRunsOf(
  fixture: EngineFixture,
  service: string,
): Promise<readonly string[]> {
  const each = fixture.machines.map(async (machine) => {
    const ids = await fixture.containers(machine, service)
    if (machine.engine === null || ids.length === 0) return []
    const format = '{{.Id}} {{.State.StartedAt}}'
    return (await machine.engine.docker('inspect', '--format', format, ...ids)).split('\n')
  })
  return (await Promise.all(each)).flat()
}

/** Waits until no machine has a container of these services. */
export async function waitForNoContainers(
  fixture: EngineFixture,
  ...services: string[]
): Promise<void> {
  if (fixture.machines[0].engine === null) return
  await waitFor(`no container of ${services.join(', ')} is left`, async () => {
    const left = await Promise.all(services.map((name) => allContainers(fixture, name, 'all')))
    return left.flat().length === 0
  })
}

/** Removes services, and waits until their containers are removed. */
export async function removeAndWait(fixture: EngineFixture, ...services: string[]): Promise<void> {
  await removeServices(fixture, ...services)
  await waitForNoContainers(fixture, ...services)
}

const nodeOf = (fixture: EngineFixture, name: string): Promise<ApiNode> =>
  fixture.withClient(fixture.machines[0], (client) => client.call('GET /nodes/{}', name))

/** Returns a node's state, such as `ready` or `down`. */
export const nodeStateOf = async (fixture: EngineFixture, name: string): Promise<string> =>
  (await nodeOf(fixture, name)).Status.State

/** Waits until the node's status reports its engine as down, or no longer does. */
export const waitForEngineState = (
  fixture: EngineFixture,
  name: string,
  isDown: boolean,
): Promise<void> =>
  waitFor(`${name} reports the state of its engine`, async () => {
    const { Status } = await nodeOf(fixture, name)
    return (Status.Message ?? '').includes('does not respond') === isDown
  })

/** Runs `action` under load on `web` through every machine, and asserts that no request failed. */
export async function withoutFailedRequests(
  fixture: EngineFixture,
  action: () => Promise<void>,
): Promise<void> {
  assert.deepEqual(await fixture.underLoad(webPort, fixture.machines, action), [])
}

/** Waits until the machine's daemon reports the given role. */
export function waitForRole(
  fixture: EngineFixture,
  machine: Machine,
  isManager: boolean,
): Promise<void> {
  const what = `${machine.name} is a ${isManager ? 'manager' : 'worker'}`
  return waitFor(what, async () => {
    const { Swarm } = await fixture.withClient(machine, (client) => client.call('GET /info'))
    return Swarm.ControlAvailable === isManager
  })
}
