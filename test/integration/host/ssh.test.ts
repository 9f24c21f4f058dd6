// The client's `ssh://` against a real sshd that allows no forwarding, and two sessions on a connection.
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import * as fs from 'node:fs'
import { createServer } from 'node:http'
import { createServer as createNetServer } from 'node:net'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { after, before, beforeEach, describe, test } from 'node:test'
import type { SshAddress } from '#clients/api-client/daemon-address.ts'
import { HttpClient } from '#clients/api-client/http-client.ts'
import { renewLogin } from '#clients/api-client/ssh-connection.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { eventually } from '#test/support/eventually.ts'

const get = { method: 'GET', path: '/info' } as const

describe('ssh://', { skip: process.getuid?.() !== 0 && 'needs root' }, () => {
  const scope = new DisposableStack()
  // The path of a control socket must be short.
  const dir = scope.use(fs.mkdtempDisposableSync('/tmp/meshd-ssh-')).path
  const at = (name: string): string => join(dir, name)
  const address: SshAddress = {
    kind: 'ssh',
    destination: 'root@127.0.0.1',
    port: 2223,
    path: at('api'),
  }
  const folder = at('run/meshctl-0')
  const log = (): string => fs.readFileSync(at('log'), 'utf8')
  const logins = (): number => log().match(/Accepted publickey/g)?.length ?? 0
  const controlPath = (): string => join(folder, fs.readdirSync(folder)[0] ?? '')

  async function callOnce(): Promise<void> {
    using client = new HttpClient([address])
    assert.deepEqual(await client.call(get), {})
  }

  /** Sends `bytes` on each of `count` connections that are open at once, half-closes, and checks the echo. */
  async function echo(count: number, bytes: number): Promise<void> {
    using client = new HttpClient([address])
    const sockets = await Promise.all(
      Array.from({ length: count }, () => client.upgrade('/', 'echo')),
    )
    for (const socket of sockets) {
      const data = randomBytes(bytes)
      assert.ok(data.equals(await buffer(socket.end(data))))
    }
  }

  before(async () => {
    for (const name of ['run', 'bin', 'remote/bin', 'remote/libexec']) {
      fs.mkdirSync(at(name), { recursive: true })
    }
    fs.writeFileSync(at('remote/bin/meshd'), '', { mode: 0o755 })
    fs.symlinkSync(process.execPath, at('remote/libexec/node'))
    execFileSync('ssh-keygen', ['-qt', 'ed25519', '-N', '', '-f', at('key')])
    fs.writeFileSync(
      at('sshd_config'),
      `ListenAddress 127.0.0.1:2223
      HostKey ${dir}/key
      AuthorizedKeysFile ${dir}/key.pub
      AllowUsers root
      StrictModes no
      PidFile none
      UsePAM yes
      KexAlgorithms curve25519-sha256
      AllowTcpForwarding no
      AllowStreamLocalForwarding no
      MaxSessions 2
      SetEnv HOME=${dir}
      ForceCommand printf welcome; PATH=${dir}/remote/bin:$PATH; eval "$SSH_ORIGINAL_COMMAND"\n`,
    )
    fs.writeFileSync(
      at('ssh_config'),
      `IdentityFile ${dir}/key
      UserKnownHostsFile ${dir}/known
      BatchMode yes
      HostName 127.0.0.1
      Host unknown
      HostKeyAlias unknown
      StrictHostKeyChecking yes
      Host behind
      ProxyJump jump:2223
      Host *
      StrictHostKeyChecking no\n`,
    )
    fs.writeFileSync(at('bin/ssh'), `#!/bin/sh\nexec /usr/bin/ssh -F ${dir}/ssh_config "$@"\n`, {
      mode: 0o755,
    })
    const env = {
      PATH: `${dir}/bin:${process.env['PATH']}`,
      XDG_RUNTIME_DIR: at('run'),
      TMPDIR: dir,
    }
    for (const [name, value] of Object.entries(env)) {
      scope.adopt(process.env[name], (former) => {
        if (former === undefined) delete process.env[name]
        else process.env[name] = former
      })
      process.env[name] = value
    }

    // sshd needs /run/sshd, so it gets a /run of its own.
    const script = `mount -t tmpfs tmpfs /run && mkdir /run/sshd && exec /usr/sbin/sshd -D -E ${dir}/log -f ${dir}/sshd_config`
    scope.use(spawn('unshare', ['--mount', 'sh', '-c', script], { stdio: 'ignore' }))
    const api = createServer((_req, res) => res.end('{}')).on('upgrade', (_req, socket) => {
      socket.write('HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n')
      socket.on('error', () => {}).pipe(socket)
    })
    scope.adopt(api.listen(address.path), () => api.close())
    await eventually(async () => assert.match(log(), /listening/))
  })
  beforeEach(async () => {
    await renewLogin(address)
    fs.truncateSync(at('log'))
  })
  after(async () => {
    await renewLogin(address)
    scope.dispose()
  })

  test('clients that follow each other share one SSH login, until it is renewed', async () => {
    for (let count = 0; count < 7; count++) await callOnce()
    assert.equal(logins(), 1)
    await renewLogin(address)
    await callOnce()
    assert.equal(logins(), 2)
  })

  test('the connections of a client take one session', async () => {
    await echo(30, 1000)
    await echo(1, 20e6)
    assert.equal(logins(), 1)
  })

  test('a client beyond MaxSessions logs in by itself', async () => {
    using clients = new DisposableStack()
    for (let count = 0; count < 3; count++) await clients.use(new HttpClient([address])).call(get)
    assert.equal(logins(), 2)
  })

  test('an open client replaces the stale socket of a killed connection', async () => {
    using client = new HttpClient([address])
    await client.call(get)
    const status = execFileSync('sh', ['-c', `ssh -O check -S ${controlPath()} any 2>&1`])
    process.kill(Number(/pid=(\d+)/.exec(String(status))?.[1]), 'SIGKILL')
    await eventually(async () => {
      await client.call(get)
      assert.equal(logins(), 2)
    })
    await callOnce()
    assert.equal(logins(), 2)
  })

  test("a control socket in another user's or an open folder is not used", async () => {
    await callOnce()
    const path = controlPath()
    await renewLogin(address)
    let dials = 0
    await using foreign = createNetServer((socket) => {
      dials++
      socket.destroy()
    })
    await once(foreign.listen(path), 'listening')
    for (const [owner, mode] of [
      [65_534, 0o700],
      [0, 0o777],
    ] as const) {
      fs.chownSync(folder, owner, 0)
      fs.chmodSync(folder, mode)
      await callOnce()
    }
    assert.deepEqual([dials, logins()], [0, 2])
  })

  test('each failure has its own advice', async () => {
    // The machine behind the jump host has the same address, and must not get this connection.
    await callOnce()
    for (const [host, hint] of [
      ['root@127.0.0.1:2224', /try: check that sshd listens/],
      ['nobody@127.0.0.1:2223', /try: check the user/],
      ['root@unknown:2223', /try: .*accept the machine's key/],
      ['root@behind:2223', /try: check the jump host/],
      ['root@127.0.0.1:2223', /try: check that meshd runs there/],
    ] as const) {
      const { code, err } = await meshctl('', ['-H', `ssh://${host}`, 'node', 'ls'])
      assert.match(err, hint)
      assert.equal(code, 5)
    }
  })

  test('docker relays on a machine without meshd', async () => {
    fs.rmSync(at('remote'), { recursive: true })
    await echo(2, 1e6)
    assert.equal(logins(), 1)
  })
})
