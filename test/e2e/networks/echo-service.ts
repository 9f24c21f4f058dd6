// A service that reports its name and its client's address, and helpers to act inside its tasks.
import assert from 'node:assert/strict'
import { runProgram } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import type { EngineFixture, Machine } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { ok } from '#test/support/meshctl.ts'
import {
  createService,
  execInTask,
  placedTasksOf,
  removeAndWait,
  type PlacedTask,
} from '../engines/scenario-context.ts'

const image = 'test/echo'
const files = {
  // On port 7, TCP and UDP get `hostname client-address`. TCP then echoes.
  '/usr/bin/serve': `#!/bin/sh
sleep \${DELAY:-0}
socat UDP-RECVFROM:7,fork SYSTEM:'read line; echo $HOSTNAME $SOCAT_PEERADDR' &
exec socat TCP-LISTEN:7,fork,reuseaddr,backlog=64 SYSTEM:'echo $HOSTNAME $SOCAT_PEERADDR; cat'
`,
  '/usr/bin/tcp':
    '#!/bin/sh\nexec socat -t 20 - TCP:$1:${2:-7},connect-timeout=${3:-20} </dev/null\n',
  // The source port is fixed, so that all datagrams of a task to one address are one flow.
  '/usr/bin/udp': '#!/bin/sh\necho | socat -t 0.5 - UDP:$1:7,sourceport=4000,reuseaddr\n',
}
const imports = new WeakMap<EngineFixture, Promise<void>>()

/** A running task of an echo service. */
export interface EchoTask extends PlacedTask {
  /** The first word of its responses. */
  readonly hostname: string
  /** Its address on `eth0`. */
  readonly address: string
}

/** Creates an echo service, and returns its `count` tasks by node name once they run. */
export async function startEcho(
  fixture: EngineFixture,
  name: string,
  count: number,
  flags: readonly string[],
): Promise<EchoTask[]> {
  await imports.getOrInsertComputed(fixture, () =>
    importImage(fixture, image, { programs: ['socat'], files }),
  )
  await createService(fixture, name, ['--replicas', String(count), ...flags], [image, 'serve'])
  return echoTasks(fixture, name, count)
}

/** Waits until an echo service has `count` tasks that listen, and returns them by node name. */
export async function echoTasks(
  fixture: EngineFixture,
  name: string,
  count: number,
): Promise<EchoTask[]> {
  let placed: readonly PlacedTask[] = []
  await waitFor(`${name} has ${count} running tasks`, async () => {
    placed = await placedTasksOf(fixture, name)
    const states = placed.map(({ task }) => task.Status.State)
    return states.length === count && states.every((state) => state === 'running')
  }).catch(async (cause: unknown) => {
    throw new Error(await psOf(fixture, name), { cause })
  })
  const script = 'until tcp 127.0.0.1 2>/dev/null; do sleep 0.1; done; ip -4 -o addr show eth0'
  const tasks = placed.map(async (task) => {
    const [, hostname = '', address = ''] =
      /^(\S+).*inet ([\d.]+)/s.exec(await sh(task, script)) ?? []
    return { ...task, hostname, address }
  })
  return (await Promise.all(tasks)).sort((a, b) => a.machine.name.localeCompare(b.machine.name))
}

const psOf = ({ machines }: EngineFixture, name: string): Promise<string> =>
  ok(machines[0], 'service', 'ps', '--no-trunc', name)

/** Runs a shell script in a task, asserts that it succeeds, and returns its output. */
export const sh = (task: PlacedTask, script: string): Promise<string> =>
  execInTask(task, 'sh', '-c', script)

/** Waits until a script in a task prints `expected`. */
export const waitForOutput = (task: PlacedTask, script: string, expected: string): Promise<void> =>
  waitFor(`\`${script}\` prints ${expected}`, async () => {
    assert.equal(await sh(task, script), expected)
    return true
  })

/** The flags that pin a service to a machine. */
export const on = ({ name }: Machine): string[] => ['--constraint', `node.hostname==${name}`]

/** Opens one connection to a service. The returned function waits for a new echo on it. */
export async function openFlow(client: EchoTask, service: string): Promise<() => Promise<void>> {
  await sh(client, 'touch /tmp/in')
  const script = `socat - TCP:${service}:7 >/tmp/out`
  const argv = ['sh', '-c', `while sleep 0.1; do cat /tmp/in; done | ${script}`]
  await client.machine.engine?.docker('exec', '-d', client.containerId, ...argv)
  let count = 0
  const expectEcho = async (): Promise<void> => {
    await sh(client, `echo ${++count} >/tmp/in`)
    await waitForOutput(client, 'tail -n 1 /tmp/out', String(count))
  }
  await expectEcho()
  return expectEcho
}

/** Creates an overlay network. */
export const createOverlay = (
  { machines }: EngineFixture,
  name: string,
  ...flags: string[]
): Promise<string> => ok(machines[0], 'network', 'create', '-d', 'overlay', ...flags, name)

/** Returns a service's VIP on its first network. */
export async function vipOf({ machines }: EngineFixture, service: string): Promise<string> {
  const [{ Endpoint }] = JSON.parse(await ok(machines[0], 'service', 'inspect', service)) as [
    { Endpoint: { VirtualIPs: { Addr: string }[] } },
  ]
  return Endpoint.VirtualIPs.at(-1)?.Addr.replace(/\/.*/, '') ?? ''
}

/** Runs a shell script in a machine's network namespace, and asserts that it succeeds. */
export async function onHost({ engine }: Machine, script: string): Promise<string> {
  const [file, ...args] = [...(engine?.host.prefix ?? []), 'sh', '-ec', script]
  const { code, stdout, stderr } = await runProgram(file, args)
  assert.equal(code, 0, `${script}: ${stderr}`)
  return stdout.trim()
}

/** Removes services and then their networks. */
export async function removeAll(
  fixture: EngineFixture,
  services: readonly string[],
  networks: readonly string[],
): Promise<void> {
  await removeAndWait(fixture, ...services)
  await ok(fixture.machines[0], 'network', 'rm', ...networks)
}
