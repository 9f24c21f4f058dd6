// A restart replaces the ingress and the socket relay if they map a library that an update has replaced.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { copyFileSync, mkdtempDisposableSync, readFileSync, renameSync, statSync } from 'node:fs'
import { Agent, get, type IncomingMessage } from 'node:http'
import { connect, createServer, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { relayPidOf, SocketRelay } from '#node/containers/socket-relay/socket-relay.ts'
import { entryScripts } from '#platform/runtime/paths.ts'
import { readReplacedFiles } from '#platform/runtime/replaced-files.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { DaemonCluster, waitUntilUp } from '#test/support/daemon.ts'
import { expectFindings } from '#test/support/doctor.ts'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'

/** Puts a library at `path` as dpkg does: as a new file that is renamed. Processes load it by LD_PRELOAD. */
function install(path: string): string {
  const [source = ''] = /\/.*libgcc_s\.so.*/.exec(readFileSync('/proc/self/maps', 'utf8')) ?? []
  copyFileSync(source, `${path}.new`)
  renameSync(`${path}.new`, path)
  return path
}

const hasEnded = (pid: number): boolean => readReplacedFiles(pid) === null

async function echoOn(socket: Socket, message: string): Promise<string> {
  socket.write(message)
  return String((await once(socket, 'data'))[0])
}

test('a relay hands over its socket, and keeps its connections', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'relay-'))
  const path = join(dir.path, 'relay.sock')
  const socketPath = join(dir.path, 'meshd')
  await using daemon = createServer((socket) => socket.on('error', () => {}).pipe(socket))
  await once(daemon.listen(socketPath), 'listening')
  const env = { LD_PRELOAD: install(join(dir.path, 'lib.so')) }
  using old = spawn(process.execPath, [entryScripts.socketRelay, path, socketPath], { env })
  await once(old.stdout, 'data')
  const { ino, mtimeNs } = statSync(path, { bigint: true })
  const users = [{ Id: 'a', Labels: { 'mesh.relay': `${ino}-${mtimeNs}` } }]
  const paths = { dataDir: dir.path, socketPath, dockerSocket: socketPath }
  const restart = () => new SocketRelay(paths, systemClock).observe(users)
  await restart()
  assert.equal(await relayPidOf(dir.path), old.pid, 'nothing was replaced')

  const held = connect(path)
  assert.equal(await echoOn(held, 'before'), 'before')
  install(env.LD_PRELOAD)
  let requests = 0
  const load = (async () => {
    for (; old.exitCode === null && old.signalCode === null; requests++) {
      assert.equal(await text(connect(path).end('request')), 'request')
    }
  })()
  assert.deepEqual(await restart(), [], 'no container has lost its socket')
  const atHandover = requests
  await waitFor('requests follow the handover', () => requests > atHandover + 50)
  assert.equal(await echoOn(held, 'after'), 'after')
  held.destroy()
  await load
  const successor = await relayPidOf(dir.path)
  assert.deepEqual(readReplacedFiles(successor ?? 0), [])
  assert.equal(await text(connect(path).end('last')), 'last')
})

test('the doctor names a replaced library, and a restart replaces the ingress without a lost connection', async () => {
  await using cluster = new DaemonCluster()
  const library = install(join(cluster.dir, 'lib.so'))
  // A confined ingress may not read that library.
  const options = { prefix: ['env', `LD_PRELOAD=${library}`], flags: ['--ingress-user', 'root'] }
  const daemon = await cluster.startNode('manager', options)
  await cluster.startNode('worker')
  const service = ['--name', 'web', '-p', '8080:80', '--constraint', 'node.role==worker']
  await ok(daemon, 'service', 'create', '--update-monitor=1s', ...service, 'meshd/whoami')
  const pidOf = () => Number(readFileSync(join(daemon.options.dir, 'data/ingress.pid'), 'utf8'))
  const agent = new Agent({ keepAlive: true, maxSockets: 1 })
  const localPort = async (): Promise<number | undefined> => {
    const request = get({ host: daemon.address, port: 8080, agent })
    const [response] = (await once(request, 'response')) as [IncomingMessage]
    const port = response.socket.localPort
    await text(response)
    return port
  }
  install(library)
  await expectFindings(daemon, [
    /^processes warning: n1: .*lib\.so, .* the daemon and the ingress$/,
  ])
  const oldPid = pidOf()
  const port = await localPort()
  await daemon.killDaemon()
  daemon.start()
  await waitUntilUp(daemon)
  await waitFor('the handover', () => /new ingress has taken over/.test(daemon.log()))
  assert.notEqual(pidOf(), oldPid)
  assert.equal(await localPort(), port)
  agent.destroy()
  await waitFor('the old ingress has exited', () => hasEnded(oldPid))
  await expectFindings(daemon, [])
})
