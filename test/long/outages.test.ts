// Outages, a reboot and a locked manager, on three real engines.
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { nodeStateOf } from '#test/e2e/engines/scenario-context.ts'
import {
  createOverlay,
  echoTasks,
  on,
  openFlow,
  sh,
  startEcho,
  waitForOutput,
  type EchoTask,
} from '#test/e2e/networks/echo-service.ts'
import { sleep, waitUntilUp } from '#test/support/daemon.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { SwarmApi } from '#test/support/docker/swarm-api.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { lines, ok } from '#test/support/meshctl.ts'

const port = 18_700

describe('outages on real engines', { skip: enginesUnavailable() }, () => {
  let fixture: EngineFixture
  let [n1, n2, n3] = [] as unknown as [Machine, Machine, Machine]
  let [client, db] = [] as unknown as [EchoTask, EchoTask]

  before(async () => {
    fixture = await EngineFixture.ofEngines(['system', 'system', 'system'])
    ;[n1, n2, n3] = fixture.machines
    await eventually(() => ok(n1, 'node', 'ls'))
    await createOverlay(fixture, 'data')
    const start = async (name: string, ...flags: string[]): Promise<EchoTask> =>
      (await startEcho(fixture, name, 1, ['--network=data', ...flags]))[0] ?? assert.fail()
    client = await start('client', ...on(n1))
    db = await start('db', ...on(n3), `--publish=${port}:7`)
    await startEcho(fixture, 'api', 3, [
      '--network=data',
      '--replicas-max-per-node=1',
      '--restart-delay=1s',
    ])
    await waitForDb()
  })
  after(() => fixture[Symbol.asyncDispose]())

  const waitForDb = () =>
    waitForOutput(client, 'timeout 3 tcp db', `${db.hostname} ${client.address}`)
  const waitForState = ({ name }: Machine, state: string) =>
    waitFor(`${name} is ${state}`, async () => (await nodeStateOf(fixture, name)) === state)
  const allTasks = async (): Promise<string[]> => {
    const format = ['--format', '{{.ID}} {{.DesiredState}}']
    return (await lines(n1.daemon, 'service', 'ps', 'client', 'db', 'api', ...format)).toSorted()
  }

  /** Connects to `db` from outside, through the ingress of n1 and its tunnel to n3. */
  async function connectThroughTunnel() {
    const { address: from, sockets } = fixture.outside
    const socket = await sockets.connect({ from, host: n1.daemon.address, port })
    let received = ''
    let count = 0
    socket.on('data', (chunk) => (received += String(chunk))).on('error', () => {})
    const expectEcho = async (): Promise<void> => {
      socket.write(`line ${++count}\n`)
      await waitFor('the echo arrives', () => received.includes(`line ${count}\n`))
    }
    await expectEcho()
    return { socket, expectEcho, [Symbol.dispose]: () => socket.destroy() }
  }

  test('connections and tasks survive an outage of 10 s of the leader and of another node', async () => {
    const tasks = await allTasks()
    const leader = await eventually(async () => {
      const rows = await lines(
        n1.daemon,
        'node',
        'ls',
        '--format',
        '{{.Hostname}} {{.ManagerStatus}}',
      )
      return fixture.machines.find(({ name }) => rows.includes(`${name} Leader`)) ?? assert.fail()
    })
    const expectVipEcho = await openFlow(client, 'db')
    using tunnel = await connectThroughTunnel()
    for (const machine of [leader, leader === n3 ? n1 : n3]) {
      fixture.setPlugged(machine, false)
      await sleep(10_000)
      fixture.setPlugged(machine, true)
      await Promise.all([expectVipEcho(), tunnel.expectEcho(), waitForDb()])
      await waitForState(machine, 'ready')
    }
    assert.deepEqual(await allTasks(), tasks)
  })

  test('a lost node loses its connections, but keeps the tasks that have no successor', async () => {
    const tasks = await allTasks()
    using tunnel = await connectThroughTunnel()
    await ok(n1, 'swarm', 'update', '--dispatcher-heartbeat=1s')
    fixture.setPlugged(n3, false)
    await waitFor('the connection is reset', () => tunnel.socket.destroyed)
    await waitFor('a successor waits', async () =>
      /Pending/.test(await ok(n1, 'service', 'ps', 'db')),
    )
    fixture.setPlugged(n3, true)
    await waitForDb()
    await waitFor('the tasks are as before', async () => String(await allTasks()) === String(tasks))
  })

  test('a rebooted node gets no connections for the tasks that the reboot ended', async () => {
    await fixture.cutPower(n2)
    await waitForState(n2, 'down')
    await waitForOutput(client, 'for i in 1 2 3; do timeout 3 tcp api; done | wc -l', '3')
    const call = '(timeout 10 tcp api | grep . || echo failed) >>/tmp/calls &'
    const calls = `until [ -e /tmp/stop ]; do ${call} sleep 0.1; done; wait; touch /tmp/done`
    await n1.engine?.docker('exec', '-d', client.containerId, 'sh', '-c', calls)
    await fixture.powerOn(n2)
    await waitFor('a new task on n2 responds', async () => {
      const task = (await echoTasks(fixture, 'api', 3)).find(({ machine }) => machine === n2)
      return (await sh(client, 'cat /tmp/calls')).includes(task?.hostname ?? assert.fail())
    })
    await waitForOutput(client, 'touch /tmp/stop; ls /tmp/done', '/tmp/done')
    assert.doesNotMatch(await sh(client, 'cat /tmp/calls'), /failed/)
  })

  test('a manager that waits for its unlock key keeps its tasks and their traffic', async () => {
    await ok(n1, 'swarm', 'update', '--autolock=true')
    const key = await ok(n1, 'swarm', 'unlock-key', '-q')
    await waitFor('n3 has locked its keys', () => n3.daemon.log().includes('keys are now locked'))
    const tasks = await allTasks()
    await n3.daemon.killDaemon()
    n3.daemon.start()
    await waitForState(n3, 'down')
    // Longer than the wait for any other node without a daemon.
    await sleep(33_000)
    await waitForDb()
    assert.deepEqual(await allTasks(), tasks)
    await new SwarmApi(n3.daemon.socketPath).call('POST', '/swarm/unlock', { UnlockKey: key })
    await waitUntilUp(n3.daemon)
    await waitForState(n3, 'ready')
    await waitForDb()
    assert.deepEqual(await allTasks(), tasks)
  })
})
