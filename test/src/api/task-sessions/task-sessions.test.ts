// meshctl, a manager and the task's node in one process, with real tasks of the process runtime.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { Agent, createServer as createHttpServer } from 'node:http'
import { performServerHandshake } from 'node:http2'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { after, before, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { silentLog } from '#mesh/base/log.ts'
import type { NodeEndpoint } from '#api/server/api-dialer.ts'
import { toApiError } from '#api/task-sessions/session-server.ts'
import { refusalOf } from '#clients/api-client/client-error.ts'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import { TaskSession } from '#clients/api-client/task-session.ts'
import { engineFault } from '#node/containers/engine-fault.ts'
import { ProcessEngine } from '#node/containers/process/process-engine.ts'
import { tasksOf, type TaskView } from '#model/task.ts'
import { productRoot } from '#platform/runtime/paths.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { sendAndRead, startPortForward } from '#test/support/port-forward.ts'
import { containerRequest } from '../../node/containers/container-request.ts'
import { webSpec } from '../service-spec.ts'

/** Sends its task id, and then echoes, unless it is sent `reset`, `wait` or `end` (a half-close). */
const echoServer = `require('net').createServer({ allowHalfOpen: true }, (socket) => {
  socket.on('error', () => {}).write(process.env.MESH_TASK)
  socket.once('data', (data) => {
    if (data == 'reset') return socket.resetAndDestroy()
    if (data == 'wait') return socket.on('end', () => console.log('waiting'))
    if (data == 'end') return socket.end().on('data', (late) => console.log(String(late)))
    socket.write(data)
    socket.pipe(socket)
  })
}).listen(process.env.PORT, process.env.HOST, () => console.log('listening'))`

const engineDeps = { clock: systemClock, log: silentLog, environment: process.env }
const engine = new ProcessEngine(engineDeps)
/** The time of both APIs. */
const clock = new FakeClock()
const scope = new AsyncDisposableStack()
let manager: ApiServer
let worker: ApiServer
/** Where the manager finds the third node. */
let third: NodeEndpoint = { target: 'http://127.0.0.1:9', agent: new Agent() }

const taskIn = (slot: number): TaskView =>
  tasksOf(manager.mesh.view().catalog).find((task) => task.slot === slot) as TaskView

async function logOf(task: string): Promise<string> {
  const query = { stdout: true, stderr: true, follow: false, tail: null, since: null, until: null }
  const lines = await Array.fromAsync(engine.logs(task, query, new AbortController().signal))
  return Buffer.concat(lines.map(({ text }) => text)).toString()
}

async function startTask(slot: number): Promise<string> {
  const command = [process.execPath, '-e', echoServer]
  const task = taskIn(slot).id
  const { id } = await engine.create(containerRequest(task, { command, targetPorts: [80] }))
  await engine.start(id)
  await waitFor('the task listens', async () => (await logOf(task)).includes('listening'))
  return id
}

const stopTask = async (task: string): Promise<void> =>
  engine.remove((await engine.list()).find(({ taskId }) => taskId === task)?.id ?? '')

const exec = (line: string, ...more: string[]) =>
  meshctl(manager.socketPath, ['exec', ...line.split(' '), ...more])
const openClient = () => new MeshClient({ kind: 'unix', path: manager.socketPath })
const plainSpec = { Env: [], User: '', WorkingDir: '', AttachStdin: true, Terminal: null }

before(async () => {
  scope.defer(() => engine.close())
  const shared = { clock, taskAccess: (task: string) => engine.access(task) }
  const dialStream = (node: string): NodeEndpoint =>
    node === manager.mesh.nodeIds[1]
      ? {
          target: 'http://n2',
          agent: Object.assign(new Agent(), { options: { socketPath: worker.socketPath } }),
        }
      : third
  manager = scope.use(await startApi({ ...shared, dialStream }))
  const { mesh } = manager
  const node = Object.assign(Object.create(mesh) as typeof mesh, {
    self: mesh.nodeIds[1],
    role: 'worker',
  })
  const caller = { kind: 'peer', node: mesh.self } as const
  worker = scope.use(await startApi({ ...shared, node, view: mesh.view }, { caller }))
  await manager.call('POST', '/services/create', {
    ...webSpec,
    Mode: { Replicated: { Replicas: 3 } },
  })
  await Promise.all([startTask(1), startTask(2)])
})

after(() => scope.disposeAsync())

test('a target is a service, a slot, a node, or the id or name of a task', async () => {
  const first = taskIn(1).id
  const second = taskIn(2).id
  const targets = ['web', 'web.2', 'web.n2', second.slice(0, 12), `web.2.${second}`]
  const found = []
  for (const target of targets) found.push((await exec(target, 'printenv', 'MESH_TASK')).out.trim())
  assert.deepEqual(found, [first, second, second, second, second])
  assert.equal((await exec('nothing true')).err, 'error: service or task nothing not found\n')
  assert.equal((await exec('web.n9 true')).code, 3)
  assert.match(
    (await exec('web.9 true')).err,
    /web\.9 has no running task\ntry: .*meshctl run SERVICE/,
  )
})

const call = (line: string) => meshctl(manager.socketPath, line.split(' '))

test('run and cp refuse a wrong line, and say that the process runtime lacks them', async () => {
  for (const line of [
    'run web --unknown',
    'run -t web sh',
    'cp a b',
    'cp web:/a web:/b',
    'cp web: .',
    'cp ./a:b .',
  ]) {
    assert.equal((await call(line)).code, 2, line)
  }
  assert.match((await call('run --rm web sh')).err, /process runtime has no one-off/)
  assert.match((await call('cp web.2:/etc/passwd -')).err, /process runtime has no files/)
  assert.match((await call('__complete -- cp we')).out, /^web:\//)
})

test('flags after the command belong to the command', async () => {
  assert.equal((await exec('web printf %s, -it -e --help -- -H')).out, '-it,-e,--help,--,-H,')
  assert.equal((await exec('web -e A=1 -w /usr -- sh -c', 'echo $A $PWD')).out, '1 /usr\n')
  for (const line of ['web', 'web --', 'web --wrong ls', '-it web sh']) {
    assert.equal((await exec(line)).code, 2, line)
  }
})

test('exec passes on binary input and its end, both outputs and the exit code', async () => {
  const input = randomBytes(2e6)
  const args = ['exec', '-i', 'web.2', 'sh', '-c', 'cat; echo done >&2; exit 42']
  const { code, out, err } = await meshctl(manager.socketPath, args, { input })
  assert.deepEqual([code, err], [42, 'done\n'])
  assert.ok(input.equals(Buffer.from(out, 'latin1')))
  const unread = await meshctl(manager.socketPath, ['exec', '-i', 'web.2', 'echo', 'a'], { input })
  assert.deepEqual(unread, { code: 0, out: 'a\n', err: '' })
  assert.equal((await exec('web.2 no-such-program')).code, 127)
  assert.equal((await exec('web.2 /etc/passwd')).code, 126)
})

test('exec reports no success if its reader leaves before the command has ended', async () => {
  const command = [
    process.execPath,
    '-e',
    'setInterval(() => console.log("line"), 10).unref(); setTimeout(() => {}, 30_000)',
  ]
  const args = ['-H', `unix://${manager.socketPath}`, 'exec', 'web', ...command]
  const client = spawn(join(productRoot, 'bin/meshctl'), args, { timeout: 60_000 })
  client.stdout.once('data', () => client.stdout.destroy())
  assert.deepEqual(await once(client, 'exit'), [141, null])
})

test('the process runtime names what it cannot do', async (t) => {
  assert.match((await exec('-t web sh')).err, /why: .* no terminals"\ntry: leave out -t\n/)
  assert.match((await exec('-u root web id')).err, /cannot change the user/)
  assert.match((await exec('-w /missing web id')).err, /no such directory: \/missing/)
  const restricted = new ProcessEngine({ ...engineDeps, hostCommands: 'deny' })
  t.after(() => restricted.close())
  await restricted.start((await restricted.create(containerRequest('a'))).id)
  const started = (await restricted.access('a')).exec({ ...plainSpec, Cmd: ['id'] }, t.signal)
  await assert.rejects(started, /does not allow commands/)
})

test('a reader that waits stops the command, and a session outlasts any quiet time', async () => {
  using client = openClient()
  const task = await client.call('GET /mesh/running-task/{}', 'web.2')
  using session = await TaskSession.open(client.http, task, 'exec', clock)
  const command = await session.exec({ ...plainSpec, Cmd: ['cat'] })
  const stdin = command.openStdin()
  const size = 8 << 20
  let sent = 0
  for (let at = 0; at < size; at += 1 << 16) {
    stdin.write(Buffer.alloc(1 << 16), () => (sent += 1 << 16))
  }
  stdin.end()
  for (let second = 0; second < 90; second++) {
    clock.advance(1000)
    await sleep(3)
  }
  assert.ok(sent < size / 2, `${sent} bytes were accepted`)
  let received = 0
  assert.equal(await command.run(async ({ message }) => void (received += message.length)), 0)
  assert.equal(received, size)
})

test('a node that cannot be reached, rejects the request or goes silent is named', async (t) => {
  assert.match(
    (await exec('web.3 true')).err,
    /node n3, which runs task web\.3\.\w+, cannot be reached/,
  )
  let status = '501 Refused\r\ncontent-length: 0'
  const server = createHttpServer().on('upgrade', (_req, socket) => {
    socket
      .on('error', () => {})
      .once('end', () => socket.destroy())
      .resume()
    socket.write(`HTTP/1.1 ${status}\r\n\r\n`)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close())
  third = {
    target: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    agent: new Agent(),
  }
  assert.match((await exec('web.3 true')).err, /node n3 rejected the request/)
  status = '101 Switching Protocols\r\nconnection: Upgrade\r\nupgrade: mesh-task/1'
  using client = openClient()
  const ownClock = new FakeClock()
  const task = await client.call('GET /mesh/running-task/{}', 'web.3')
  using session = await TaskSession.open(client.http, task, 'exec', ownClock)
  const started = session.exec({ ...plainSpec, Cmd: ['true'] })
  ownClock.advance(35_000)
  await assert.rejects(started, { message: /on node n3 was lost/ })
})

test("a worker's refusal of a command is quoted, and its hint is not passed on", async (t) => {
  const body = { what: 'no\ntry: canary', why: 'no (try: canary)', hint: 'canary' }
  const server = createHttpServer().on('upgrade', (_req, socket: Socket) => {
    socket.on('error', () => {})
    socket.write('HTTP/1.1 101 OK\r\nconnection: Upgrade\r\nupgrade: mesh-task/1\r\n\r\n')
    const session = performServerHandshake(socket).on('error', () => {})
    session.on('stream', (stream) => {
      stream.on('error', () => {}).respond({ ':status': 502 })
      stream.resume().end(JSON.stringify(body))
    })
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close())
  const { port } = server.address() as AddressInfo
  third = { target: `http://127.0.0.1:${port}`, agent: new Agent() }
  assert.match(
    (await exec('web.3 true')).err,
    /^error: cannot run the command in task \S+\nwhy: "no try: canary: no \(quoted: canary\)"\n$/,
  )
})

test('a node that is down is given up after 3 s', async (t) => {
  const server = createServer((socket) => {
    socket.on('error', () => {}).resume()
    clock.advance(3000)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.address() as AddressInfo
  third = { target: `http://127.0.0.1:${port}`, agent: new Agent() }
  const { mesh } = manager
  const node = mesh.nodeIds[2]!
  mesh.setMember(node, 'dead')
  t.after(() => [mesh.setMember(node, 'alive'), server.close()])
  assert.match((await exec('web.3 true')).err, /node n3, .*\nwhy: no response within 3 s/)
})

test('an engine that does not respond is named as the cause', () => {
  const error = toApiError(engineFault('engine/unreachable', 'timeout'), 'cannot reach task a')
  assert.match(error.message, /engine of its node does not respond \(timeout\)/)
})

test('the session of a client that goes silent is ended', async () => {
  using client = openClient()
  const socket = await client.http.upgrade(`/tasks/web.2.${taskIn(2).id}/exec`, 'mesh-task/1')
  socket.resume()
  await eventually(() => {
    clock.advance(5000)
    assert.ok(socket.destroyed)
  })
})

const isNotAllowed = (error: unknown): boolean => /does not allow/.test(refusalOf(error)?.why ?? '')

test('a session reaches only what the audit log names, and their number is limited', async () => {
  using client = openClient()
  const upgrade = (path: string) => client.http.upgrade(path, 'mesh-task/1')
  await assert.rejects(upgrade(`/tasks/other.2.${taskIn(2).id}/exec`), /is not running/)
  await assert.rejects(upgrade(`/tasks/web.2.${taskIn(2).id}/ports/65536`), /invalid port/)
  const task = await client.call('GET /mesh/running-task/{}', 'web.1')
  using forPort = await TaskSession.open(client.http, task, 80, clock)
  await assert.rejects(forPort.exec({ ...plainSpec, Cmd: ['true'] }), isNotAllowed)
  using forExec = await TaskSession.open(client.http, task, 'exec', clock)
  await assert.rejects(forExec.connect(), isNotAllowed)
  await forExec.exec({ ...plainSpec, Cmd: ['true'] })
  await assert.rejects(forExec.exec({ ...plainSpec, Cmd: ['true'] }), isNotAllowed)
  const sockets: Socket[] = []
  await assert.rejects(async () => {
    while (sockets.length < 128) sockets.push(await upgrade(`/tasks/${task.Name}/exec`))
  }, /too many sessions/)
  for (const socket of sockets) socket.destroy()
  await waitFor('a session is free', async () => (await exec('web.1 true')).code === 0)
})

test('port-forward carries several connections, with half-close and resets', async () => {
  await using forward = await startPortForward(manager.socketPath, 'web.2', [80])
  const [port = 0] = forward.ports
  const { id } = taskIn(2)
  const payloads = Array.from({ length: 4 }, () => randomBytes(15e5))
  const echoes = await Promise.all(payloads.map((payload) => sendAndRead(port, payload)))
  for (const [at, payload] of payloads.entries()) {
    assert.ok(echoes[at]?.equals(Buffer.concat([Buffer.from(id), payload])))
  }
  const dial = () => connect({ host: '127.0.0.1', port, allowHalfOpen: true })
  const halfClosed = dial()
  halfClosed.resume().write('end')
  await once(halfClosed, 'end')
  halfClosed.end('after the end')
  await waitFor('the task has read on', async () => (await logOf(id)).includes('after the end'))
  const reset = dial()
  await once(reset, 'data')
  reset.write('reset')
  await assert.rejects(buffer(reset), { code: 'ECONNRESET' })
})

test('a lost session resets its connections, and port-forward opens a new one', async () => {
  await using forward = await startPortForward(manager.socketPath, 'web.2', [80])
  const { id } = taskIn(2)
  const truncated = sendAndRead(forward.ports[0], 'wait')
  await waitFor('the task has the request', async () => (await logOf(id)).includes('waiting'))
  worker.api.close()
  await assert.rejects(truncated, { code: 'ECONNRESET' })
  assert.equal(String(await sendAndRead(forward.ports[0], '!')), `${id}!`)
})

test('the shell completes the names of services', async () => {
  for (const command of [['exec', '-it'], ['port-forward']]) {
    assert.match(
      (await meshctl(manager.socketPath, ['__complete', '--', ...command, 'w'])).out,
      /^web\b/,
    )
  }
})

test("port-forward does not reach another program's port, and explains a bad local one", async (t) => {
  const foreign = createServer(() => assert.fail('a foreign port was reached'))
  await once(foreign.listen(0, '127.0.0.1'), 'listening')
  t.after(() => foreign.close())
  const { port } = foreign.address() as AddressInfo
  await using forward = await startPortForward(manager.socketPath, 'web.2', [port])
  await assert.rejects(sendAndRead(forward.ports[0], ''))
  assert.match(forward.output(), new RegExp(`does not listen on port ${port}`))
  const run = (ports: string) => meshctl(manager.socketPath, ['port-forward', 'web', ports])
  assert.match(
    (await run(`${port}:80`)).err,
    /cannot listen on 127\.0\.0\.1:\d+\nwhy: .*EADDRINUSE/,
  )
  for (const ports of ['0', '80:', '70000:80', '53/udp', '1:example.com:80']) {
    assert.equal((await run(ports)).code, 2, ports)
  }
})

test('port-forward follows a replaced task, and ends when the service is removed', async () => {
  await using forward = await startPortForward(manager.socketPath, 'web.2', [80])
  const old = taskIn(2).id
  const { mesh } = manager
  const deleteTask = (slot: number) =>
    ({ kind: 'delete', ref: { kind: 'task', id: taskIn(slot).id }, ifVersion: null }) as const
  await mesh.propose([deleteTask(2), deleteTask(3)])
  await startTask(2)
  await stopTask(old)
  assert.equal(String(await sendAndRead(forward.ports[0], '!')), `${taskIn(2).id}!`)
  await stopTask(taskIn(2).id)
  await manager.call('DELETE', '/services/web')
  await sendAndRead(forward.ports[0], '!').catch(() => {})
  assert.equal((await forward.result).code, 3)
})
